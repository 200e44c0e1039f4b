-- Finds the kept tags that an expiring tag outdates, unless that is already stored.
--
-- $1, $2  The page: the kept events with $1 < id <= $2.
--
-- {TAG_VERSION}    The prefix and version of a tag (tags_version.sql).
-- {OUTDATED_TAGS}  tags_outdated.sql, for the expiring tags with one prefix.
--
-- Returns the key of each, and the higher tag's delivery. It compares once for each endpoint, repository and prefix.
WITH own AS MATERIALIZED (
    SELECT k.endpoint_id, k.scope AS aggregate_id, named.prefix, min(k.event_created_at) AS created_at
      FROM outbox_kept_events AS k
     CROSS JOIN LATERAL (SELECT outbox_push_ref(payload) AS ref FROM outbox_events
                          WHERE event_id = k.event_id AND created_at = k.event_created_at LIMIT 1) AS pushed
     CROSS JOIN LATERAL ({TAG_VERSION}) AS named
     WHERE k.event_id > $1 AND k.event_id <= $2 AND k.event_type = 'RepositoryPushed' AND k.higher_tag_delivery_id IS NULL
     GROUP BY k.endpoint_id, k.scope, named.prefix
)
SELECT own.endpoint_id, outdated.event_id, outdated.delivery_id, outdated.is_published
  FROM own CROSS JOIN LATERAL ({OUTDATED_TAGS}) AS outdated
 WHERE outdated.event_id > $1 AND outdated.event_id <= $2
