-- Finds a higher tag that outdates an event at an endpoint.
--
-- $1  The endpoint.
-- $2  The event.
--
-- {TAG_VERSION}    The prefix and version of a tag (tags_version.sql).
-- {OUTDATED_TAGS}  tags_outdated.sql, for the tags with the event's prefix, from its time on.
--
-- Returns at most one HigherTag, and none for another kind of event.
SELECT own.prefix, higher.delivery_id, higher.is_published
  FROM (SELECT $1::uuid AS endpoint_id, pushed.aggregate_id, pushed.created_at, named.prefix
          FROM (SELECT aggregate_id, created_at, outbox_push_ref(payload) AS ref
                  FROM (SELECT aggregate_id, created_at, payload FROM outbox_events
                         WHERE event_id = $2 AND event_type = 'RepositoryPushed' OFFSET 0) AS stored
                 ORDER BY created_at LIMIT 1) AS pushed
         CROSS JOIN LATERAL ({TAG_VERSION}) AS named
        OFFSET 0) AS own
 CROSS JOIN LATERAL (
       SELECT delivery_id, is_published FROM ({OUTDATED_TAGS}) AS outdated WHERE event_id = $2
       UNION ALL
       -- The higher tag may have expired.
       SELECT higher_tag_delivery_id, is_higher_tag_published FROM outbox_kept_events
        WHERE event_id = $2 AND endpoint_id = $1 AND higher_tag_delivery_id IS NOT NULL
        LIMIT 1) AS higher
