-- Records the present as the time of the last successful delivery to some endpoints.
--
-- $1  The endpoints.
WITH moved AS (
    -- All workers share an endpoint's row, so it is skipped if it is locked or was written in the last second.
    UPDATE endpoint_successes SET last_success_at = clock_timestamp()
     WHERE endpoint_id = ANY (ARRAY(SELECT endpoint_id FROM endpoint_successes
                                     WHERE endpoint_id = ANY ($1)
                                       AND last_success_at < clock_timestamp() - interval '1 second'
                                     ORDER BY endpoint_id FOR UPDATE SKIP LOCKED))
)
-- An endpoint has no row before its first success. The order prevents a deadlock between two workers.
INSERT INTO endpoint_successes (endpoint_id, last_success_at)
SELECT e, clock_timestamp() FROM unnest($1::uuid[]) AS u (e)
 WHERE NOT EXISTS (SELECT FROM endpoint_successes AS s WHERE s.endpoint_id = e) ORDER BY e
ON CONFLICT DO NOTHING
