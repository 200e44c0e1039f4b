-- Claims due lanes for one worker, oldest first, and reads their first deliveries.
--
-- A lane is the queue of one endpoint and ordering key. Its deliveries `done_seq + 1` to `last_seq` are pending, and
-- the first of them is its head. A lane is due once its `ready_at` has passed. A claim sets `owner`, and moves
-- `ready_at` to the end of a lease. The worker then sends without holding a lock, and stores its results with
-- record.sql. If the worker is lost, the lane becomes due again, at the latest when the lease ends.
--
-- $1   The worker.
-- $2   The endpoints. The next three arrays have one element for each.
-- $3   The maximum number of lanes to claim.
-- $4   Only lanes that became due after this time are claimed. The worker has already claimed the earlier range of the
--      index, where dead entries accumulate while an old snapshot is open. It lowers the time if claim_poll.sql
--      finds an earlier due lane, such as one that was skipped. It also uses it to choose the probe of an open circuit.
-- $5   The version of the endpoint's settings that the worker has, which is their `updated_at`.
-- $6   The maximum number of deliveries to read from each lane.
-- $7   The milliseconds that a lease allows for recording the results.
-- $8   Deliveries of events that are older than this time are not read, so that old partitions are skipped.
-- $9   True claims only suspect lanes, and false only the others. A lane is suspect after two crashes. A worker holds
--      such a lane alone, so that a further crash counts against no other.
-- $10  The maximum bytes of bodies to read from each lane.
-- $11  When the PostgreSQL started on which the worker's heartbeat has confirmed the database.
--
-- claim_statements.rs defines the placeholders:
-- {TIMEOUT_MS}    The request timeout in force at endpoint `e`.
-- {IS_CONFIRMED}  Whether this is still that database. Otherwise nothing is claimed.
-- {DELIVERIES}    claim_deliveries.sql, for the first $6 pending deliveries of lane `c`, or only its head after a crash.
--                 It uses the fast search, from the time $8.
--
-- Returns one row for each delivery, with the columns of its lane, in no order. A claimed lane of which no delivery was
-- read has one row with a NULL `seq`. If no lane was claimed, there is one row in which only `chosen` is set.
WITH quota AS MATERIALIZED (
    -- 1. Keep the endpoints that are active and unchanged, so that no lane is claimed with outdated settings.
    SELECT e.endpoint_id, {TIMEOUT_MS} AS timeout_ms, e.format, s.last_success_at, q.quota, q.after
      FROM unnest($2::uuid[], $3::bigint[], $4::timestamptz[], $5::timestamptz[])
        AS q (endpoint_id, quota, after, version)
      JOIN endpoints AS e ON e.endpoint_id = q.endpoint_id AND e.state = 'active' AND e.updated_at = q.version
      LEFT JOIN endpoint_successes AS s ON s.endpoint_id = q.endpoint_id
     WHERE {IS_CONFIRMED}
), chosen AS MATERIALIZED (
    -- 2. Lock the due lanes of each, through the index outbox_lanes_ready. Lanes that another worker or a producer has
    -- locked are skipped. Steps 1 and 2 are materialized, because a subquery in a nested loop could run once per row
    -- and exceed the quota.
    SELECT c.place, w.timeout_ms, w.format, w.last_success_at
      FROM quota AS w
     CROSS JOIN LATERAL (SELECT x.ctid AS place FROM outbox_lanes AS x
                          WHERE x.endpoint_id = w.endpoint_id AND x.ready_at > w.after
                            AND x.ready_at <= statement_timestamp()
                            -- The sum includes the crash that step 3 would count.
                            AND (x.crashes + (x.owner IS NOT NULL)::integer >= 2) = $9
                          ORDER BY x.ready_at LIMIT w.quota FOR UPDATE SKIP LOCKED) AS c
), claimed AS (
    -- 3. Lease them. On the right of each assignment, `l` has the values from before the claim. The new epoch makes
    -- record.sql discard the results of every earlier claim.
    UPDATE outbox_lanes AS l
       SET owner = $1, epoch = l.epoch + 1,
           -- A due lane that still has an owner was abandoned, which counts as a crash.
           crashes = l.crashes + (l.owner IS NOT NULL)::integer,
           -- The head's age, which `max_age` limits, is measured from `first_tried_at`. That moves forward by the time
           -- that must not count. If the endpoint has had a success since the lane's last update, this is the time for
           -- which the lane was due but unclaimed. Otherwise it is the whole wait, so that nothing expires in an
           -- outage. The time under an abandoned claim does count.
           first_tried_at = l.first_tried_at
               + CASE WHEN l.owner IS NOT NULL THEN interval '0'
                      ELSE statement_timestamp() - CASE WHEN q.last_success_at > l.updated_at THEN l.ready_at
                                                        ELSE l.updated_at END END,
           -- A lost owner may have sent the head, and any other pending delivery, without recording that.
           -- repeats_evidence.sql uses `uncertain_seq` as a sign that a delivery has arrived before.
           may_have_arrived = l.may_have_arrived OR l.owner IS NOT NULL,
           uncertain_seq = CASE WHEN l.owner IS NOT NULL THEN l.last_seq ELSE l.uncertain_seq END,
           -- The lease allows one timeout for each pending delivery, up to $6 of them.
           leased_until = statement_timestamp()
               + (least(l.last_seq - l.done_seq, $6) * q.timeout_ms + $7) * interval '1 millisecond',
           ready_at = statement_timestamp()
               + (least(l.last_seq - l.done_seq, $6) * q.timeout_ms + $7) * interval '1 millisecond'
      FROM chosen AS q
     -- The ctid saves a second index lookup. It misses a lane that changed between the snapshot and the lock.
     WHERE l.ctid = q.place
    RETURNING l.lane_id, l.endpoint_id, l.epoch, l.done_seq, l.last_seq, l.attempts, l.strikes, l.unanswered, l.crashes,
              l.may_have_arrived,
              coalesce(extract(epoch FROM clock_timestamp() - l.first_tried_at), 0)::float8 AS age_s,
              -- Whether another delivery to the endpoint has succeeded since the lane's last update.
              coalesce(q.last_success_at > l.updated_at, false) AS others,
              (extract(epoch FROM l.leased_until - statement_timestamp()) * 1000)::bigint AS lease_ms, q.format
)
-- 4. Read the deliveries. If `chosen` exceeds the number of returned lanes, step 3 has missed some, and the caller
-- claims again. The outer joins return that count even without a lane.
SELECT c.lane_id, r.*, c.endpoint_id, c.epoch, c.done_seq, c.last_seq, c.attempts, c.strikes, c.unanswered, c.crashes,
       c.may_have_arrived, c.age_s, c.others, c.lease_ms, n.chosen
  FROM (SELECT count(*) AS chosen FROM chosen) AS n
  LEFT JOIN claimed AS c ON true
  LEFT JOIN LATERAL ({DELIVERIES}) AS r ON true
