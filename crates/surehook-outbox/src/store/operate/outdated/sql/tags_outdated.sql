-- A query for the pushes of tags that a higher version outdates at the endpoint `own.endpoint_id`. It reads each push
-- once, however many of them are in question.
--
-- {PUSHES}            A query for the pushes in question and all later ones that could outdate them, with the columns
--                     `event_id`, `aggregate_id`, `payload`, `created_at` and `position_in_call`.
-- {IS_IN_QUESTION}    Whether the caller asks about the event `newer`. It only saves work.
-- {COUNTED_DELIVERY}  The delivery by which event `newer` outdates older ones, if it has one (rule_counted_delivery.sql).
-- {TAG_VERSION}       The prefix and version of a tag (tags_version.sql).
--
-- Returns the `event_id` and `prefix` of each such push, and the `delivery_id` and `is_published` of the highest tag.
WITH tag AS MATERIALIZED (
    -- 1. Read the versions. Deleting a tag deploys nothing, so it neither outdates another tag nor is outdated by one.
    SELECT newer.event_id, newer.aggregate_id, newer.queued_since, newer.position_in_call, named.prefix, named.version,
           counted.delivery_id, counted.state = 'published' AS is_published, row_number() OVER () AS nth
      FROM (SELECT event_id, aggregate_id, payload, created_at AS queued_since, position_in_call
              FROM ({PUSHES}) AS push OFFSET 0) AS newer
      LEFT JOIN LATERAL ({COUNTED_DELIVERY}) AS counted ON true
     CROSS JOIN LATERAL (
           SELECT CASE WHEN counted.delivery_id IS NULL AND NOT ({IS_IN_QUESTION}) THEN NULL
                       WHEN position('"deleted":true'::bytea IN newer.payload) = 0 THEN outbox_push_ref(newer.payload)
                  END AS ref
           OFFSET 0) AS pushed
     CROSS JOIN LATERAL ({TAG_VERSION}) AS named
), compared AS (
    -- 2. Find the highest later version that counts. Its last element is the number of its row.
    SELECT event_id, prefix, version,
           max(version || nth::numeric) FILTER (WHERE delivery_id IS NOT NULL)
               OVER (PARTITION BY aggregate_id, prefix ORDER BY queued_since DESC, position_in_call DESC
                     GROUPS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS highest
      FROM tag
)
-- 3. Look up that row. Each array is built once, whereas a join could be planned as a scan for each tag.
SELECT event_id, prefix,
       (SELECT array_agg(delivery_id ORDER BY nth) FROM tag)[highest[cardinality(highest)]] AS delivery_id,
       (SELECT array_agg(is_published ORDER BY nth) FROM tag)[highest[cardinality(highest)]] AS is_published
  FROM compared
 WHERE trim_array(highest, 1) > version
