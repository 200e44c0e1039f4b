-- Stores one worker's concurrency limits and circuit states.
--
-- $1  The worker.
-- $2  The endpoints. The other arrays have one element for each.
-- $3  The number of lanes in flight.
-- $4  The concurrency limit.
-- $5  The number of consecutive transient failures.
-- $6  For how many milliseconds the circuit has been open, or NULL if it is closed.
-- $7  The milliseconds until the next probe, or NULL.
INSERT INTO outbox_windows AS w (endpoint_id, worker_id, in_flight, in_flight_limit, silences_in_a_row, circuit,
                                 opened_at, next_probe_at, updated_at)
SELECT s.endpoint_id, $1, s.in_flight, s.in_flight_limit, s.silences,
       CASE WHEN s.open_ms IS NULL THEN 'closed' ELSE 'open' END,
       now() - s.open_ms * interval '1 millisecond', now() + s.probe_ms * interval '1 millisecond', now()
  FROM unnest($2::uuid[], $3::integer[], $4::integer[], $5::bigint[], $6::bigint[], $7::bigint[])
    AS s (endpoint_id, in_flight, in_flight_limit, silences, open_ms, probe_ms)
ON CONFLICT (endpoint_id, worker_id) DO UPDATE
   SET in_flight = excluded.in_flight, in_flight_limit = excluded.in_flight_limit,
       silences_in_a_row = excluded.silences_in_a_row, circuit = excluded.circuit,
       opened_at = excluded.opened_at, next_probe_at = excluded.next_probe_at, updated_at = excluded.updated_at
