-- Describes the grants of tokens that cover a repository's old name but not its new one, in order. Revoked tokens and
-- those of administrators are left out.
--
-- $1, $2  The old and the new name.
--
-- {ALL_GRANTS}  The grants of every kind. See ../../access/tokens.rs.

WITH patterns (subscriber, pattern) AS (
    SELECT 'the ' || access || ' grant of token ' || token_id, repository
      FROM {ALL_GRANTS} AS g JOIN tokens USING (token_id) WHERE revoked_at IS NULL AND NOT is_admin
), matches AS (
    SELECT subscriber, name FROM patterns, unnest(ARRAY[$1::text, $2::text]) AS name
     WHERE pattern = name OR (right(pattern, 1) = '*' AND starts_with(name, left(pattern, -1)))
)
SELECT subscriber FROM matches WHERE name = $1 EXCEPT SELECT subscriber FROM matches WHERE name = $2 ORDER BY 1
