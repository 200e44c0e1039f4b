-- Finds out which events a backfill must skip as outdated. fragments_is_wanted.sql applies the result.
--
-- $1  The endpoint.
-- $2  The inclusive start of the backfill.
--
-- {IN_SCOPES}            A superset of the events in the endpoint's scopes from $2 (scoped_events_in_scopes.sql).
-- {PUSH_SUBJECT}         The repository and ref of push `e`, as one string, or NULL if it names no ref (fragments.rs).
-- {EVENT_ORDER}          A number that is higher for a newer event (fragments.rs).
-- {IS_WANTED}            Whether the endpoint subscribes to event `e`, and `e` is neither erased nor outdated
--                        (fragments_is_wanted.sql).
-- {COUNTED_DELIVERY}     The delivery by which event `newer` outdates older ones at the endpoint of `own`, if it has
--                        one (rule_counted_delivery.sql).
-- {OUTDATED_TAGS}        The tags in the scopes that a higher version outdates (tags_outdated.sql).
-- {PULL_REQUEST_EVENTS}  A UNION ALL with the outdated events of pull requests, or nothing without their table.
--
-- Returns a JSON object as text. It maps each ref to the order of its newest push that outdates the others, and the id
-- of each outdated tag or event of a pull request to null.
SELECT coalesce(jsonb_object_agg(key, value), '{}')::text
  FROM (SELECT refs.subject, newest.event_order
          -- The wanted pushes to each ref, newest first.
          FROM (SELECT subject, array_agg(event_id ORDER BY event_order DESC) AS event_ids,
                       array_agg(created_at ORDER BY event_order DESC) AS times,
                       array_agg(event_order ORDER BY event_order DESC) AS orders
                  FROM (SELECT {PUSH_SUBJECT} AS subject, {EVENT_ORDER} AS event_order, e.event_id, e.created_at
                          FROM {IN_SCOPES} AS e WHERE e.event_type = 'RepositoryPushed' AND {IS_WANTED}) AS pushes
                 GROUP BY 1) AS refs
         -- Their deliveries are read only until one counts.
         CROSS JOIN LATERAL (
               SELECT newer.event_order
                 FROM (SELECT $1::uuid AS endpoint_id) AS own,
                      unnest(refs.event_ids, refs.times, refs.orders)
                          WITH ORDINALITY AS newer (event_id, queued_since, event_order, nth),
                      LATERAL ({COUNTED_DELIVERY}) AS counted
                ORDER BY newer.nth LIMIT 1) AS newest
        UNION ALL
        SELECT e.event_id::text, NULL::numeric
          FROM (SELECT $1::uuid AS endpoint_id) AS own CROSS JOIN LATERAL ({OUTDATED_TAGS}) AS e
        {PULL_REQUEST_EVENTS}) AS entry (key, value)
 WHERE key IS NOT NULL
