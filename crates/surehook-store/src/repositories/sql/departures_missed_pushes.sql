-- Lists the endpoints that have missed a push, because a rename took its repository out of their scopes.
--
-- $1  The event types of pushes.
--
-- Returns a row for each endpoint, with the number of such repositories, and the one that was renamed first.
SELECT DISTINCT ON (d.endpoint_id) d.endpoint_id, count(*) OVER (PARTITION BY d.endpoint_id) AS repositories,
       r.name, d.former_name, d.renamed_at
  FROM repository_departures AS d JOIN repositories AS r USING (repository_id)
 WHERE r.state IN ('active', 'unavailable', 'held') AND r.last_pushed_at > d.renamed_at AND NOT EXISTS (
           SELECT FROM outbox_scoped_endpoints(r.repository_id::text, r.name) AS s
            -- The endpoint covers the repository again.
            WHERE s.endpoint_id = d.endpoint_id
               -- Or an endpoint that did not cover the former name now receives its pushes. An endpoint without a list
               -- of event types takes all of them.
               OR (s.endpoint_id <> ALL (d.former_endpoint_ids) AND coalesce(s.event_types && $1::text[], true)
                   AND NOT outbox_scope_omits_pushes(s.endpoint_id)))
 ORDER BY d.endpoint_id, d.renamed_at
