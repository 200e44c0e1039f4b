-- Records what one worker has done with its claimed lanes: advances each lane, keeps or releases it, and inserts its
-- attempts. It can be repeated after a lost response. record.rs adds any dead letters in the same transaction.
--
-- A lane is the queue of one endpoint and ordering key. Its deliveries `done_seq + 1` to `last_seq` are pending, and
-- the first of them is its head. It can be claimed from `ready_at` on. claim.sql gave it an owner, an epoch and a
-- lease.
--
-- $1   The worker.
--
-- Arrays with one element for each lane:
-- $2   The lane.
-- $3   The epoch of the worker's claim.
-- $4   The new `done_seq`. The next six arrays describe the head that follows it.
-- $5   The number of its attempts.
-- $6   How many of them the receiver rejected.
-- $7   How many of them were transient failures that count toward `max_unanswered`.
-- $8   Whether one of them may have arrived without a response.
-- $9   The time of its first attempt under this claim, if any.
-- $10  Its last error under this claim, if any.
-- $11  Whether to release the lane.
-- $12  The milliseconds until a released lane is due. A negative number blocks it until an operator acts.
-- $24  The milliseconds of a full lease, for a lane that is kept.
-- $28  Why the head was postponed without a request, if $10 says that.
--
-- Arrays with one element for each attempt:
-- $13 to $23  The columns of outbox_attempts from `lane_id` to `duration_ms`, as step 4 lists them. `ends` says how
--             the delivery ended, and is NULL unless this attempt ended it.
-- $25 to $27  Its `cause`, `response_headers` and `cause_code`.
--
-- Returns at most one row for each lane:
--   `mine` is true   The lane was recorded. `done_seq` is its value from before, `last_seq` includes new deliveries,
--                    `due` says whether it can be claimed at once, and `lease_ms` is the remaining lease, or NULL after
--                    a release.
--   `ended` is true  The lane was already released under this claim, as by a call whose response was lost.
--   Both are false   The worker has lost the lane, and its results are discarded.
--   No row           The lane was locked, changed concurrently or deleted. The caller must record it again.
WITH said AS (
    -- 1. Turn the worker's report into one row for each lane.
    SELECT lane_id, epoch, done_seq, attempts, strikes, unanswered, may_have_arrived, first_tried_at, last_error,
           release, delay_ms, lease_ms, wait_code
      FROM unnest($2::bigint[], $3::bigint[], $4::bigint[], $5::integer[], $6::integer[], $7::integer[], $8::boolean[],
                  $9::timestamptz[], $10::text[], $11::boolean[], $12::bigint[], $24::bigint[], $28::text[])
        AS s (lane_id, epoch, done_seq, attempts, strikes, unanswered, may_have_arrived, first_tried_at, last_error,
              release, delay_ms, lease_ms, wait_code)
), held AS MATERIALIZED (
    -- 2. Lock the lanes in the order of their ids, and check that each claim is still valid. A later claim raises the
    -- epoch, and so does an operator who takes the lane away, as by skipping its head. An append or the mere end of the
    -- lease does not. Locked lanes are skipped, so that one producer's open transaction does not delay the others. The
    -- result is materialized, and keeps the values from before step 3.
    SELECT l.lane_id,
           l.epoch = s.epoch AND l.owner IS NOT DISTINCT FROM $1 AS mine,
           l.epoch = s.epoch AND l.owner IS NULL AS ended,
           l.done_seq, l.attempts, l.leased_until, l.place
      FROM (SELECT lane_id, epoch FROM said ORDER BY lane_id) AS s
     CROSS JOIN LATERAL (SELECT x.lane_id, x.epoch, x.owner, x.done_seq, x.attempts, x.leased_until, x.ctid AS place
                           FROM outbox_lanes AS x
                          -- A lane has one row, whose `turn` grows as it advances. Reading the index outbox_lanes_turn
                          -- backwards finds the live version without visiting all the dead ones. The trigger
                          -- outbox_lanes_set_turn sets that column.
                          WHERE x.lane_id = s.lane_id ORDER BY x.turn DESC LIMIT 1 FOR UPDATE SKIP LOCKED) AS l
), moved AS (
    -- 3. Update the lanes that the worker still holds. `l` is the stored lane, and `s` is the report.
    UPDATE outbox_lanes AS l
       SET done_seq = s.done_seq, attempts = s.attempts, strikes = s.strikes, unanswered = s.unanswered,
           may_have_arrived = s.may_have_arrived,
           -- If the head is still the same, it keeps the time of its first attempt, and its error unless there is a
           -- newer one.
           last_error = CASE WHEN s.done_seq = l.done_seq THEN coalesce(s.last_error, l.last_error)
                             ELSE s.last_error END,
           first_tried_at = CASE WHEN s.attempts = 0 THEN NULL
                                 WHEN s.done_seq = l.done_seq THEN coalesce(l.first_tried_at, s.first_tried_at)
                                 ELSE s.first_tried_at END,
           -- The trigger outbox_lanes_end_wait clears this code when `last_error` changes without it.
           wait_code = coalesce(s.wait_code, l.wait_code),
           -- Any progress shows that the lane does not crash its workers.
           crashes = CASE WHEN s.done_seq > l.done_seq OR s.attempts > l.attempts THEN 0 ELSE l.crashes END,
           -- A lane without pending deliveries is released even if the worker wanted to keep it.
           owner = CASE WHEN s.release OR l.last_seq = s.done_seq THEN NULL ELSE l.owner END,
           leased_until = CASE WHEN s.release OR l.last_seq = s.done_seq THEN NULL ELSE n.held_until END,
           -- The four cases are: idle, still leased, blocked, and due after the delay.
           ready_at = CASE WHEN l.last_seq = s.done_seq THEN NULL
                           WHEN NOT s.release THEN n.held_until
                           WHEN s.delay_ms < 0 THEN 'infinity'::timestamptz
                           ELSE clock_timestamp() + s.delay_ms * interval '1 millisecond' END,
           updated_at = clock_timestamp()
      -- OFFSET 0 makes the planner join `held` and `said` first, and only then fetch each lane.
      FROM (SELECT s.done_seq, s.attempts, s.strikes, s.unanswered, s.may_have_arrived, s.first_tried_at, s.last_error,
                   s.release, s.delay_ms, s.lease_ms, s.wait_code,
                   h.done_seq AS previous_seq, h.attempts AS tried, h.leased_until, h.place
              FROM held AS h JOIN said AS s ON s.lane_id = h.lane_id WHERE h.mine OFFSET 0) AS s
     -- The lease is renewed only when less than half of it remains, because a new `ready_at` costs new index entries.
     CROSS JOIN LATERAL (SELECT CASE WHEN s.leased_until < clock_timestamp() + s.lease_ms * interval '0.5 millisecond'
                                     THEN clock_timestamp() + s.lease_ms * interval '1 millisecond'
                                     ELSE s.leased_until END AS held_until) AS n
     -- The ctid saves a second index lookup. It misses a lane that changed between the snapshot and the lock.
     WHERE l.ctid = s.place
    RETURNING l.lane_id, l.last_seq, l.leased_until, l.ready_at, s.previous_seq, s.tried
), attempted AS (
    -- 4. Insert the attempts of the updated lanes. PostgreSQL runs this step although nothing reads it.
    INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, error, response_body,
                                 started_at, duration_ms, worker, created_at, cause, response_headers, cause_code)
    SELECT a.lane_id, a.seq, a.attempt, a.delivery_id, a.outcome, a.ends, a.status_code, a.error, a.response_body,
           a.started_at, a.duration_ms, $1, clock_timestamp(), a.cause, a.response_headers, a.cause_code
      FROM unnest($13::bigint[], $14::bigint[], $15::integer[], $16::uuid[], $17::text[], $18::text[], $19::integer[],
                  $20::text[], $21::bytea[], $22::timestamptz[], $23::integer[], $25::text[], $26::bytea[], $27::text[])
        AS a (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, error, response_body, started_at,
              duration_ms, cause, response_headers, cause_code)
      -- An attempt is new if it is for a delivery after the previous head, or is a further attempt of that head. An
      -- earlier call has stored the others.
      JOIN moved AS m ON m.lane_id = a.lane_id
       AND (a.seq > m.previous_seq + 1 OR (a.seq = m.previous_seq + 1 AND a.attempt > m.tried))
)
-- 5. Report on the locked lanes, except those that step 3 has missed.
SELECT h.lane_id, h.mine, h.ended, h.done_seq, coalesce(m.ready_at <= clock_timestamp(), false) AS due,
       coalesce(m.last_seq, 0) AS last_seq,
       (extract(epoch FROM m.leased_until - clock_timestamp()) * 1000)::bigint AS lease_ms
  FROM held AS h LEFT JOIN moved AS m ON m.lane_id = h.lane_id
 WHERE m.lane_id IS NOT NULL OR NOT h.mine
