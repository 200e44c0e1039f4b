-- Reads the state of the receivers behind some endpoints, and behind up to 1,000 others whose circuit is open.
--
-- $1  The endpoints.
--
-- Returns a `ReceiverState` for each that has no owner.
WITH broken AS (SELECT DISTINCT endpoint_id FROM outbox_windows JOIN endpoints USING (endpoint_id)
                 WHERE opened_at IS NOT NULL AND owner IS NULL LIMIT 1000)
SELECT e.endpoint_id, e.name,
       -- The host and port, without credentials.
       lower(substring(e.url FROM '^https?://(?:[^/@]*@)?([^/?#]+)')) AS host, s.last_success_at,
       e.state = 'active' AND EXISTS (SELECT FROM outbox_lanes AS l
                                       WHERE l.endpoint_id = e.endpoint_id AND l.ready_at IS NOT NULL) AS has_work
  FROM (SELECT unnest($1::uuid[]) AS endpoint_id UNION SELECT endpoint_id FROM broken) AS wanted
  JOIN endpoints AS e USING (endpoint_id)
  LEFT JOIN endpoint_successes AS s USING (endpoint_id)
 WHERE e.owner IS NULL
