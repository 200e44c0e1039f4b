-- Subscribes the endpoints of some aggregates to another one instead. An endpoint names its aggregate in
-- `aggregate_id`, or has a list of `scopes`, whose order is kept.
--
-- $1  The ids of the former aggregates.
-- $2  The id of the new one.
-- $3  The `aggregate_group` that marks an endpoint with a list of scopes.
--
-- Returns the names of the changed endpoints.
UPDATE endpoints
   SET aggregate_id = CASE WHEN aggregate_id IS NOT NULL THEN $2::text END, updated_at = clock_timestamp(),
       scopes = (SELECT jsonb_agg(CASE WHEN scope ->> 'aggregate_id' = ANY ($1::text[])
                                       THEN jsonb_build_object('aggregate_id', $2) ELSE scope END ORDER BY nth)
                   FROM jsonb_array_elements(scopes) WITH ORDINALITY AS s (scope, nth))
 WHERE state <> 'removed'
   AND (aggregate_id = ANY ($1)
        OR aggregate_group = $3 AND jsonb_path_query_array(scopes, '$[*].aggregate_id') ?| $1)
RETURNING name
