-- Lists the ids of the endpoints whose repositories have none of their branches, although another branch was updated
-- since. The value of a deleted ref is all zeros, which `btrim` makes empty.
--
-- $1  The scopes, for {MATCHES}.
-- $2  A JSON array of the endpoints, with the columns of `e`. The branches are full ref names.
--
-- {MATCHES}  Defines `matches`, the repositories in each scope. See scopes_matches.sql.

WITH {MATCHES},
e AS (SELECT id, scope_ids, branches, changed_at
        FROM json_to_recordset($2::text::json)
             AS e (id uuid, scope_ids bigint[], branches text[], changed_at timestamptz)),
wanted AS MATERIALIZED (SELECT id, changed_at, scope_id, branch
                          FROM e, unnest(e.scope_ids) AS scope_id, unnest(e.branches) AS branch),
found AS MATERIALIZED (
    -- Many endpoints share a scope and a branch, so each such pair is looked up once.
    SELECT w.scope_id, w.branch, bool_or(f.is_present) AS is_present, max(f.updated_at) AS updated_at
      FROM (SELECT DISTINCT scope_id, branch FROM wanted) AS w JOIN matches AS s USING (scope_id)
     CROSS JOIN convert_to(w.branch, 'UTF8') AS n
      -- A name also selects the refs below it. They come and go, so even a deleted one counts as present. `0` is the
      -- character after `/`, and the order prefers such a ref to the name itself.
      LEFT JOIN LATERAL (SELECT f.updated_at, f.ref <> n OR btrim(f.value, '\x00'::bytea) <> ''::bytea AS is_present
                           FROM repository_refs AS f
                          WHERE f.repository_id = s.repository_id AND f.ref >= n AND f.ref < n || '0'::bytea
                            AND (f.ref = n OR f.ref >= n || '/'::bytea) ORDER BY f.ref DESC LIMIT 1) AS f ON true
     GROUP BY w.scope_id, w.branch),
lost AS MATERIALIZED (
    -- `since` is when the last of the branches was deleted or, if none ever existed, when the endpoint changed.
    SELECT id, array_agg(DISTINCT scope_id) AS scope_ids, coalesce(max(updated_at), changed_at) AS since
      FROM wanted JOIN found USING (scope_id, branch)
     GROUP BY id, changed_at HAVING bool_or(is_present) IS NOT TRUE),
latest AS MATERIALIZED (
    -- The last update of any branch that exists, in each scope of those endpoints.
    SELECT s.scope_id, max((SELECT max(f.updated_at) FROM repository_refs AS f
                             WHERE f.repository_id = s.repository_id
                               AND f.ref > 'refs/heads/'::bytea AND f.ref < 'refs/heads0'::bytea
                               AND btrim(f.value, '\x00'::bytea) <> ''::bytea)) AS updated_at
      FROM matches AS s WHERE s.scope_id IN (SELECT unnest(scope_ids) FROM lost) GROUP BY s.scope_id)
SELECT DISTINCT id FROM lost CROSS JOIN unnest(lost.scope_ids) AS scope_id JOIN latest USING (scope_id)
 WHERE latest.updated_at >= lost.since
