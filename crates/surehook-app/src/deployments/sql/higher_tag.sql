-- Finds a higher version than a ref's that the endpoint may have got without a record in `deployments`: before its
-- `send` was changed, or in the time that a restore has lost.
--
-- $1, $2, $3  The endpoint, the repository and the ref.
--
-- {TAG_VERSION}          The `prefix` and `version` of `pushed.ref`, if that is a tag with a version.
-- {WAS_DELETED_EARLIER}  That tag was deleted before this one was pushed.

SELECT pushed.ref
  FROM deployments AS d
  JOIN repositories AS r ON r.repository_id = d.repository_id
  JOIN repository_refs AS f ON f.repository_id = d.repository_id AND f.ref = d.ref
 -- This is a range of the index outbox_events_by_repository_ref, in which `:` follows the digits.
 CROSS JOIN LATERAL (SELECT event_id, ref, created_at, payload FROM surehook_push_events
                      WHERE event_type = 'RepositoryPushed'
                        AND repository_ref BETWEEN d.repository_id::text || ' ' || d.tag_prefix || '0'
                                               AND d.repository_id::text || ' ' || d.tag_prefix || ':'
                     OFFSET 0) AS pushed
 CROSS JOIN LATERAL ({TAG_VERSION}) AS tag
 WHERE d.endpoint_id = $1 AND d.repository_id = $2 AND d.ref = $3
   AND tag.prefix = d.tag_prefix AND tag.version > d.tag_version
   AND position('"deleted":true'::bytea IN pushed.payload) = 0 AND NOT {WAS_DELETED_EARLIER}
   AND EXISTS (SELECT FROM (SELECT endpoint_id, status FROM outbox_status WHERE event_id = pushed.event_id OFFSET 0) AS s
                WHERE s.endpoint_id = $1 AND (s.status = 'published' OR pushed.created_at <= r.recaptured_at))
 ORDER BY tag.version DESC LIMIT 1
