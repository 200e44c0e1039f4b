-- Reads whether an endpoint still selects the repository of a push.
--
-- $1, $2  The endpoint and the repository.
-- $3      The repository's name at the time of the push.

SELECT r.state IN ('deleted', 'detached') AS is_removed,
       r.name <> $3 AND EXISTS (SELECT FROM repositories AS other
                                 WHERE other.name = $3 AND other.state NOT IN ('deleted', 'detached')) AS has_lost_name,
       EXISTS (SELECT FROM outbox_scoped_endpoints(r.repository_id::text, r.name) AS scoped
                WHERE scoped.endpoint_id = $1) AS is_in_scope
  FROM repositories AS r
 WHERE r.repository_id = $2
