-- Returns a valid token with the ids and names of the repositories that it can read, or no row. Both arrays are empty
-- for an administrator, who can read all of them.
--
-- $1, $2  The hash of the token's value, and its id. One of them is NULL.
--
-- {IS_VALID}                 The token `t` is neither revoked nor expired. All three are in ../tokens.rs.
-- {IS_USE_OUTDATED}          No use of it was recorded in the last minute.
-- {GRANT_COVERS_REPOSITORY}  The grant `g` covers the repository `r`.

SELECT t.token_id, t.note, t.is_admin, t.owner, {IS_USE_OUTDATED} AS is_use_outdated, readable.ids, readable.names,
       NOT t.is_admin AND NOT EXISTS (SELECT FROM token_grants AS g WHERE g.token_id = t.token_id)
           AND EXISTS (SELECT FROM token_status_grants AS g WHERE g.token_id = t.token_id) AS is_status_only
  FROM tokens AS t, LATERAL (
       SELECT coalesce(array_agg(r.repository_id::text ORDER BY r.name), '{}') AS ids,
              coalesce(array_agg(r.name ORDER BY r.name), '{}') AS names
         FROM repositories AS r
        WHERE NOT t.is_admin AND r.state NOT IN ('deleted', 'detached')
          AND EXISTS (SELECT FROM token_grants AS g WHERE g.token_id = t.token_id AND {GRANT_COVERS_REPOSITORY})
       ) AS readable
 WHERE (t.token_hash = $1 OR t.token_id = $2) AND {IS_VALID}
