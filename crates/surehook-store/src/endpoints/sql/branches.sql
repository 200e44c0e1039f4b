-- Lists the endpoints for which no repository may have one of their branches, each with the full name of a branch that
-- exists. The value of a deleted ref is all zeros, which `btrim` makes empty.
--
-- $1  The scopes, for {MATCHES}.
-- $2  A JSON array of the endpoints, with the columns of `e`. A branch that ends in a slash stands for those below it.
--
-- {MATCHES}  Defines `matches`, the repositories in each scope. See scopes_matches.sql.

WITH {MATCHES},
wanted AS MATERIALIZED (
    SELECT e.id, s.scope_id, b.branch, s.nth AS scope_nth, b.nth AS branch_nth
      FROM json_to_recordset($2::text::json) AS e (id uuid, scope_ids bigint[], branches text[]),
           unnest(e.scope_ids) WITH ORDINALITY AS s (scope_id, nth),
           unnest(e.branches) WITH ORDINALITY AS b (branch, nth)
     WHERE s.scope_id IN (SELECT scope_id FROM matches)),
found AS MATERIALIZED (
    -- Many endpoints share a scope and a branch, so each such pair is looked up once.
    SELECT w.scope_id, w.branch, bool_or(p.may_exist) AS may_exist,
           -- Each repository offers `main`, `master` or else its first branch, and the most common offer wins.
           mode() WITHIN GROUP (ORDER BY CASE WHEN NOT p.may_exist THEN coalesce(
               (SELECT min(encode(f.ref, 'escape')) FROM repository_refs AS f
                 WHERE f.repository_id = m.repository_id
                   AND f.ref IN ('refs/heads/main'::bytea, 'refs/heads/master'::bytea)
                   AND btrim(f.value, '\x00'::bytea) <> ''::bytea),
               (SELECT encode(f.ref, 'escape') FROM repository_refs AS f
                 WHERE f.repository_id = m.repository_id
                   AND f.ref > 'refs/heads/'::bytea AND f.ref < 'refs/heads0'::bytea
                   AND btrim(f.value, '\x00'::bytea) <> ''::bytea ORDER BY f.ref LIMIT 1)) END) AS other
      FROM (SELECT DISTINCT scope_id, branch FROM wanted) AS w
      JOIN matches AS m USING (scope_id)
     CROSS JOIN convert_to(w.branch, 'UTF8') AS n
     -- A mirror that has not been cloned may have any branch. OFFSET 0 computes `may_exist` once for both uses.
     CROSS JOIN LATERAL (
               SELECT EXISTS (SELECT FROM repository_refs AS f
                               WHERE f.repository_id = m.repository_id AND btrim(f.value, '\x00'::bytea) <> ''::bytea
                                 AND f.ref BETWEEN n AND CASE WHEN right(w.branch, 1) = '/' THEN n || '\xff'::bytea
                                                              ELSE n END)
                      OR EXISTS (SELECT FROM remotes AS r WHERE r.repository_id = m.repository_id AND NOT r.is_cloned)
               OFFSET 0) AS p (may_exist)
     GROUP BY w.scope_id, w.branch)
SELECT id, (array_agg(other ORDER BY scope_nth, branch_nth) FILTER (WHERE other IS NOT NULL))[1]
  FROM wanted JOIN found USING (scope_id, branch)
 GROUP BY id HAVING NOT bool_or(may_exist) AND count(other) > 0
