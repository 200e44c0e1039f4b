-- Finds the other tags with a ref's prefix that the endpoint may have got without a record in `deployments`: before its
-- `send` was changed, or in the time that a restore has lost. It reads every stored push of such a tag.
--
-- $1, $2, $3  The endpoint, the repository and the ref.
-- $4          The number of the last push that a rollback has superseded.
--
-- {TAG_VERSION}          The `prefix` and `version` of `pushed.ref`, if that is a tag with a version.
-- {WAS_DELETED_EARLIER}  That tag was deleted before this one was pushed.
--
-- Returns the event of the highest and of the latest of them, and whether its version is above the ref's.

WITH sent AS MATERIALIZED (
    SELECT pushed.event_id, pushed.padded_sequence, tag.version, tag.version > d.tag_version AS is_higher
      FROM deployments AS d
      JOIN repositories AS r ON r.repository_id = d.repository_id
      JOIN repository_refs AS f ON f.repository_id = d.repository_id AND f.ref = d.ref
     -- This is a range of the index outbox_events_by_repository_ref, in which `:` follows the digits.
     CROSS JOIN LATERAL (SELECT event_id, ref, padded_sequence, created_at, payload FROM surehook_push_events
                          WHERE event_type = 'RepositoryPushed'
                            AND repository_ref BETWEEN d.repository_id::text || ' ' || d.tag_prefix || '0'
                                                   AND d.repository_id::text || ' ' || d.tag_prefix || ':'
                         OFFSET 0) AS pushed
     CROSS JOIN LATERAL ({TAG_VERSION}) AS tag
     WHERE d.endpoint_id = $1 AND d.repository_id = $2 AND d.ref = $3
       AND tag.prefix = d.tag_prefix AND convert_to(pushed.ref, 'UTF8') <> d.ref
       AND pushed.padded_sequence > lpad($4::bigint::text, 19, '0')
       AND position('"deleted":true'::bytea IN pushed.payload) = 0 AND NOT {WAS_DELETED_EARLIER}
       AND EXISTS (SELECT FROM (SELECT endpoint_id, status FROM outbox_status
                                 WHERE event_id = pushed.event_id OFFSET 0) AS s
                    WHERE s.endpoint_id = $1 AND (s.status = 'published' OR pushed.created_at <= r.recaptured_at))
)
(SELECT event_id, is_higher FROM sent ORDER BY version DESC, padded_sequence DESC LIMIT 1)
UNION
(SELECT event_id, is_higher FROM sent ORDER BY padded_sequence DESC LIMIT 1)
