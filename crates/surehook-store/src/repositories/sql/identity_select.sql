-- Reads the identity, state and numbering of one repository. A locking clause for `r` may follow.
--
-- {REPOSITORY_ID}  An expression for the repository's id.
-- $2  The base URL to use if no server has recorded one for the repository's storage.
--
-- For each value, the repository's own setting comes first, then that of its remote or watch, then the one that hooks
-- reported, and last surehook's own.
SELECT r.name, r.created_at, coalesce(r.forge_id, m.upstream_id, r.detected_forge_id, r.number) AS forge_id,
       coalesce(r.web_url, m.web_url, forge.web_url, hosted.web_url) AS web_url,
       coalesce(r.clone_url,
                -- The URL in the forge's listing, unless the connection is set to send the URL that it fetches from.
                (SELECT listed.clone_url FROM forge_identities AS listed
                  WHERE listed.repository_id = m.repository_id AND listed.upstream_id = m.upstream_id
                    AND (SELECT f.clone_url_from FROM forges AS f WHERE f.connection_id = m.connection_id)
                        IS DISTINCT FROM 'connection'),
                m.url, forge.web_url || '.git', forge.ssh_url, hosted.web_url || '.git') AS clone_url,
       coalesce(r.ssh_url, m.ssh_url, forge.ssh_url) AS ssh_url, r.state, r.last_sequence, r.sequence_epoch,
       m.url IS NOT NULL AS is_mirror, r.awaits_recapture, r.needs_new_epoch
  FROM repositories AS r LEFT JOIN watches AS w USING (watch_id) LEFT JOIN remotes AS m USING (repository_id),
       -- The URLs in the forge that owns the directory. Each is NULL if one of its parts is unknown.
       LATERAL (SELECT coalesce(w.url, r.detected_url, w.detected_url) || '/' || r.forge_path AS web_url,
                       w.ssh_url || r.forge_path || '.git' AS ssh_url) AS forge,
       -- The URL at which surehook serves the repository.
       LATERAL (SELECT coalesce((SELECT public_url FROM storages WHERE storage_id = r.storage_id), $2)
                       || '/' || r.name AS web_url) AS hosted
 WHERE r.repository_id = {REPOSITORY_ID}
