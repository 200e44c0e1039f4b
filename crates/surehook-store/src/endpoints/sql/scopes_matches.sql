-- The start of a WITH list. It defines `live` (the repositories that exist), `scopes` (by `scope_id`, their position
-- from 0), and `matches` (each `scope_id` with each `repository_id` in that scope).
--
-- $1  The JSON of `distinct_scopes`: the array `scopes`, and the array of lists `exclusions`.

live AS MATERIALIZED (SELECT repository_id, name FROM repositories WHERE state NOT IN ('deleted', 'detached')),
scopes AS MATERIALIZED (SELECT nth - 1 AS scope_id, scope, scope ->> 'prefix' AS prefix
                          FROM jsonb_array_elements($1::text::jsonb -> 'scopes') WITH ORDINALITY AS s (scope, nth)),
-- MATERIALIZED parses the lists once, instead of once for each match.
exclusions AS MATERIALIZED (SELECT $1::text::jsonb -> 'exclusions' AS lists),
-- A repository has its id as a key, and the start of its name in each length that a glob's prefix has. Scopes are
-- joined by equal keys, so the cost does not grow with scopes times repositories.
keys AS (SELECT repository_id, name, key, n
           FROM live, (SELECT DISTINCT coalesce(length(prefix), -1) AS n FROM scopes) AS lengths,
                LATERAL (SELECT CASE WHEN n < 0 THEN repository_id::text ELSE lower(left(name, n)) END AS key) AS k
          WHERE n <= length(name)),
matches AS MATERIALIZED (
    SELECT s.scope_id, k.repository_id
      FROM keys AS k JOIN scopes AS s ON coalesce(lower(s.prefix), s.scope ->> 'aggregate_id') = k.key
     WHERE (outbox_scope_matches(s.scope, k.repository_id::text, k.name)
            OR (outbox_scope_matches_any_case(s.scope, k.name) AND outbox_ignores_case(k.name)))
       -- `except` is the position of the scope's list in `exclusions`.
       AND CASE WHEN s.scope ? 'except'
                THEN NOT outbox_is_excluded((SELECT lists FROM exclusions) -> (s.scope ->> 'except')::int,
                                            k.repository_id::text, k.name)
                ELSE true END)
