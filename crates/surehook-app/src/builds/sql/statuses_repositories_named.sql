-- Lists the repositories whose name has this last segment and for which a token has any grant, by name. Each row has
-- the token's permissions, the repository's identity, and the URL of its server.
--
-- $1  The token.
-- $2  The URL of a server that has no `public_url`.
-- $3  The last segment, in lowercase.
--
-- {GRANT_COVERS_REPOSITORY}  The grant `g` covers the repository `r`. See ../../access/tokens.rs.
-- {SELECT_IDENTITY}          Reads the identity of `c.repository_id`. See ../../repositories/identity.rs.

WITH named AS MATERIALIZED (
    -- MATERIALIZED compares the names first, so that only the matches have their identities read.
    SELECT r.repository_id, r.storage_id,
           t.is_admin OR EXISTS (SELECT FROM token_status_grants AS g
                                  WHERE g.token_id = t.token_id AND {GRANT_COVERS_REPOSITORY}) AS can_report,
           t.is_admin OR EXISTS (SELECT FROM token_grants AS g
                                  WHERE g.token_id = t.token_id AND {GRANT_COVERS_REPOSITORY}) AS can_read
      FROM repositories AS r, tokens AS t
     WHERE t.token_id = $1 AND r.state NOT IN ('deleted', 'detached')
       -- With this collation, only ASCII letters are changed, as in $3.
       AND lower(right('/' || r.name, length($3::text) + 1) COLLATE "C") = '/' || $3
)
SELECT c.repository_id, c.can_report, c.can_read, i.name, i.web_url, i.clone_url, i.ssh_url, i.forge_id, i.created_at,
       coalesce((SELECT public_url FROM storages WHERE storage_id = c.storage_id), $2) AS server_url
  FROM named AS c, LATERAL ({SELECT_IDENTITY}) AS i WHERE c.can_report OR c.can_read ORDER BY i.name
