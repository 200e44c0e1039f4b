-- Finds the higher tags that outdate events at endpoints. It reads the tags of each prefix once for each endpoint.
--
-- $1, $2  The endpoints, and the event at each.
--
-- {TAG_VERSION}    The prefix and version of a tag (tags_version.sql).
-- {OUTDATED_TAGS}  tags_outdated.sql, for the tags with the prefix of `own`, from its first event on.
--
-- Returns the `endpoint_id`, `event_id` and HigherTag of each outdated tag. A later row replaces an earlier one.
SELECT own.endpoint_id, higher.event_id, own.prefix, higher.delivery_id, higher.is_published
  FROM (SELECT asked.endpoint_id, pushed.aggregate_id, named.prefix, min(pushed.created_at) AS created_at,
               array_agg(asked.event_id) AS event_ids
          FROM unnest($1::uuid[], $2::uuid[]) AS asked (endpoint_id, event_id)
         CROSS JOIN LATERAL (
               SELECT aggregate_id, created_at, outbox_push_ref(payload) AS ref
                 FROM (SELECT aggregate_id, created_at, payload FROM outbox_events
                        WHERE event_id = asked.event_id AND event_type = 'RepositoryPushed' OFFSET 0) AS stored
                ORDER BY created_at LIMIT 1) AS pushed
         CROSS JOIN LATERAL ({TAG_VERSION}) AS named
         GROUP BY 1, 2, 3) AS own
 CROSS JOIN LATERAL (
       SELECT event_id, delivery_id, is_published, true AS is_stored FROM ({OUTDATED_TAGS}) AS outdated
        WHERE event_id = ANY (own.event_ids)
       UNION ALL
       -- The higher tag may have expired.
       SELECT event_id, higher_tag_delivery_id, is_higher_tag_published, false FROM outbox_kept_events
        WHERE event_id = ANY (own.event_ids) AND endpoint_id = own.endpoint_id AND higher_tag_delivery_id IS NOT NULL
       OFFSET 0) AS higher
 ORDER BY higher.is_stored
