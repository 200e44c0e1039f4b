-- Lists one ref of a review for each endpoint and namespace, from the repositories that the endpoint subscribes to.
--
-- $1  The endpoints.
-- $2  The event type of a push.
-- $3  The prefixes of the namespaces.
--
-- Few repositories have such a ref, and matching one takes as long as it has endpoints. `OFFSET 0` makes the search for
-- the refs come first.
SELECT DISTINCT ON (m.endpoint_id, r.prefix) m.endpoint_id, r.ref
  FROM (SELECT r.repository_id, r.name, prefix, f.ref
          FROM repositories AS r CROSS JOIN unnest($3::bytea[]) AS prefix
         CROSS JOIN LATERAL (SELECT ref FROM repository_refs
                              WHERE repository_id = r.repository_id AND ref BETWEEN prefix AND prefix || '\xff'::bytea
                              LIMIT 1) AS f
         WHERE r.state = 'active' OFFSET 0) AS r
 CROSS JOIN LATERAL outbox_matching_endpoints($2, r.repository_id::text, r.name) AS m
 WHERE m.endpoint_id = ANY ($1)
