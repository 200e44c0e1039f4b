-- Records the end of the last request.
--
-- $1, $2, $3  The endpoint, the repository and the ref.
-- $4, $5, $6  The push, its number and its commit.
-- $7          Whether the receiver has accepted it.
-- $8          The id of the request.

UPDATE deployments
   SET revision = revision + 1, busy_until = NULL, request_id = NULL, changed_at = clock_timestamp(),
       due_at = least(due_at, clock_timestamp() + interval '200 milliseconds'),
       base_sha = CASE WHEN $7 THEN $6::text END,
       sent_event_id = CASE WHEN $7 THEN $4 ELSE sent_event_id END,
       sent_sequence = CASE WHEN $7 THEN $5::bigint ELSE sent_sequence END,
       sent_sha = CASE WHEN $7 THEN $6 ELSE sent_sha END,
       sent_at = CASE WHEN $7 THEN clock_timestamp() ELSE sent_at END
 WHERE endpoint_id = $1 AND repository_id = $2 AND ref = $3 AND requested_event_id = $4::uuid AND request_id = $8
