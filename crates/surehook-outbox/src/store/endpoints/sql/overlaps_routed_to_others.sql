-- A fragment that finds the endpoints which select an example name of another owner, by the rules of routing.
--
-- {SOURCE}        A query for the `owner`, `scope` and `name` of the examples.
-- {CONDITION}     Selects the endpoints `p` to report.
-- {OVERLAPS_MAX}  The maximum number of endpoints for each example.
--
-- Returns a `ScopeOverlap` for each match.
SELECT other.name AS endpoint, other.owner, example.owner AS other_owner, example.scope AS other_scope
  -- An example that several owners have belongs to the one whose name begins it, or else to the first.
  FROM (SELECT DISTINCT ON (name) name, owner, scope FROM ({SOURCE}) AS examples
         ORDER BY name, starts_with(name, owner || '/') DESC, owner) AS example
 CROSS JOIN LATERAL (
       SELECT p.name, p.owner FROM outbox_scoped_endpoints(example.name, example.name) AS s
        -- LIMIT 1 forces one lookup per endpoint.
        CROSS JOIN LATERAL (SELECT endpoint_id, name, owner FROM endpoints
                             WHERE endpoint_id = s.endpoint_id LIMIT 1) AS p
        WHERE p.owner <> example.owner AND {CONDITION} LIMIT {OVERLAPS_MAX}) AS other
