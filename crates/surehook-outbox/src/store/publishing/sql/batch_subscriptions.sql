-- Lists the endpoints that subscribe to an event and need the router's decision.
--
-- $1                   The event type.
-- $2, $3               The id and name of the aggregate.
-- $4                   The formats that the router renders. Their endpoints need it even without routing settings.
-- {COLUMNS}            The subscription of endpoint `e`; see routing.rs.
-- {ROUTING_BYTES_MAX}  The limit on all routing settings together. The job service routes for the endpoints beyond it.
--
-- Returns each subscription with the endpoint's name and the time. Endpoints with routing settings come last, smallest
-- first, because only they can be left to the job service.
SELECT {COLUMNS}, e.name, now() FROM (
    SELECT e.endpoint_id, e.name, e.format, e.event_types, e.routing, e.key_id, e.template_secrets,
           e.updated_at, e.url_changed_at, e.send,
           sum(size.bytes) OVER (ORDER BY size.bytes, e.endpoint_id ROWS UNBOUNDED PRECEDING) AS total_bytes
      -- OFFSET 0 hides the values from the planner, which would otherwise plan every call anew, at 20 times the cost of
      -- running it.
      FROM (SELECT $1::text AS type, $2::text AS id, $3::text AS name, $4::text[] AS formats OFFSET 0) AS given,
           outbox_subscribed_endpoints(given.type, given.id, given.name) AS s JOIN endpoints AS e USING (endpoint_id),
           LATERAL (SELECT coalesce(octet_length(e.routing::text), 0) AS bytes) AS size
     WHERE s.routed OR s.format = ANY (given.formats)
) AS e WHERE total_bytes <= {ROUTING_BYTES_MAX} ORDER BY total_bytes
