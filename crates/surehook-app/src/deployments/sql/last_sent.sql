-- Lists what an endpoint has got of each ref that still exists.
--
-- $1  The endpoint.
--
-- {REFS_SHOWN}  The most rows to return. The refs that were pushed last are chosen.

SELECT repository_id, repository, ref, sent_event_id, sent_sha AS commit, sent_at, reason
  FROM (SELECT d.repository_id, r.name AS repository, d.ref, d.sent_event_id, d.sent_sha, d.sent_at,
               CASE WHEN d.state <> 'cleared' AND d.event_id IS DISTINCT FROM d.sent_event_id
                    THEN nullif(d.detail, '') END AS reason
          FROM deployments AS d
          JOIN repositories AS r ON r.repository_id = d.repository_id
          JOIN repository_refs AS f ON f.repository_id = d.repository_id AND f.ref = d.ref
         WHERE d.endpoint_id = $1 AND r.state NOT IN ('deleted', 'detached') AND encode(f.value, 'hex') ~ '[^0]'
         ORDER BY f.updated_at DESC LIMIT {REFS_SHOWN}) AS latest
 ORDER BY repository, ref
