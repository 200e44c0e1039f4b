-- Rewords the comments in standard terms. Behaviour is unchanged, and no statement blocks reads or writes.

COMMENT ON TABLE endpoint_successes IS 'The last successful delivery of each endpoint that has had one.';
COMMENT ON COLUMN endpoint_successes.last_success_at IS
    'When a delivery last succeeded. Updated at most about once a second.';

COMMENT ON TABLE endpoints IS 'Webhook destinations. Removed endpoints are kept, because history refers to them.';
COMMENT ON COLUMN endpoints.endpoint_id IS 'Random, so that ids are not reused after a restore.';
COMMENT ON COLUMN endpoints.name IS 'Unique among the endpoints that are not removed.';
COMMENT ON COLUMN endpoints.url IS
    'An absolute http or https URL, or subscriber:NAME for a handler in the worker''s process.';
COMMENT ON COLUMN endpoints.aggregate_id IS 'If set, only events of this aggregate match.';
COMMENT ON COLUMN endpoints.aggregate_group IS
    'If set, only aggregate names in this group match (team matches team/app). With neither scope column set, all aggregates match.';
COMMENT ON COLUMN endpoints.event_types IS 'The subscribed event types. NULL: all except surehook.* events.';
COMMENT ON COLUMN endpoints.format IS 'The payload format. native sends the event''s payload unchanged.';
COMMENT ON COLUMN endpoints.headers IS
    'Custom request headers, by name. Validated when saved, and never override the webhook''s own.';
COMMENT ON COLUMN endpoints.state IS 'active, paused (deliveries are queued but not sent) or removed.';
COMMENT ON COLUMN endpoints.state_reason IS 'Why the endpoint is paused.';
COMMENT ON COLUMN endpoints.ordered IS 'If false, each event gets its own lane and deliveries are unordered.';
COMMENT ON COLUMN endpoints.on_dead IS
    'After a dead letter, skip continues with the lane''s next delivery, and block stops the lane until an operator acts.';
COMMENT ON COLUMN endpoints.allow_private IS 'Whether loopback and private addresses are allowed.';
COMMENT ON COLUMN endpoints.timeout_ms IS
    'The timeout of one attempt, from connecting to the end of the response, in milliseconds.';
COMMENT ON COLUMN endpoints.max_attempts IS 'Rejected attempts before a delivery is dead-lettered.';
COMMENT ON COLUMN endpoints.max_unanswered IS
    'Timeouts or connection failures before a delivery is dead-lettered. Counted only while other deliveries succeed.';
COMMENT ON COLUMN endpoints.count_every_silence IS
    'If true, transient failures count toward max_unanswered even while no other delivery succeeds.';
COMMENT ON COLUMN endpoints.max_age_s IS
    'A delivery is dead-lettered if it fails this many seconds or more after its first attempt.';
COMMENT ON COLUMN endpoints.in_flight_max IS 'The maximum number of concurrent requests per worker process.';
COMMENT ON COLUMN endpoints.rate_max_per_s IS
    'The maximum number of requests per second per worker process. NULL: no limit.';

COMMENT ON TABLE outbox_attempts IS 'An append-only log of delivery attempts.';
COMMENT ON COLUMN outbox_attempts.attempt IS 'The number of requests made for this lane position, including this one.';
COMMENT ON COLUMN outbox_attempts.status_code IS 'The HTTP status, if there was a response.';
COMMENT ON COLUMN outbox_attempts.error IS 'The error message. NULL on success.';
COMMENT ON COLUMN outbox_attempts.response_body IS 'The first bytes of the response body.';

COMMENT ON TABLE outbox_bodies IS 'Immutable renderings of events in formats other than native.';
COMMENT ON COLUMN outbox_bodies.webhook_name IS
    'Distinguishes the webhooks of one event in one format, such as create and push.';
COMMENT ON COLUMN outbox_bodies.created_at IS 'The event''s creation time, which selects the storage partition.';

COMMENT ON TABLE outbox_deliveries IS
    'The deliveries of each lane: append-only and numbered without gaps. A replay is appended with the same delivery id.';
COMMENT ON COLUMN outbox_deliveries.seq IS 'The position in the lane.';
COMMENT ON COLUMN outbox_deliveries.event_id IS 'The event.';
COMMENT ON COLUMN outbox_deliveries.event_created_at IS
    'The event''s creation time, which locates its storage partition.';
COMMENT ON COLUMN outbox_deliveries.replay IS
    'Whether this is a replay, whose body is in outbox_dlq, or a redelivery.';
COMMENT ON COLUMN outbox_deliveries.event_place IS
    'The event''s original ctid in its partition. Only a hint: readers fall back to event_id.';

COMMENT ON TABLE outbox_dlq IS
    'Dead letters. Each has a copy of its body and headers, so it can be inspected and replayed after its event is deleted.';
COMMENT ON COLUMN outbox_dlq.delivery_id IS 'The failed delivery. A replay keeps this id.';
COMMENT ON COLUMN outbox_dlq.endpoint_name IS 'The endpoint''s name at the time of failure.';
COMMENT ON COLUMN outbox_dlq.url IS 'The endpoint''s URL at the time of failure.';
COMMENT ON COLUMN outbox_dlq.reason IS 'Why the delivery was dead-lettered.';
COMMENT ON COLUMN outbox_dlq.last_status_code IS 'The last HTTP status, if there was a response.';
COMMENT ON COLUMN outbox_dlq.last_error IS 'The last error message.';
COMMENT ON COLUMN outbox_dlq.lane_id IS 'The lane in which the delivery failed.';
COMMENT ON COLUMN outbox_dlq.seq IS 'The position in that lane.';
COMMENT ON COLUMN outbox_dlq.failed_at IS 'When the delivery was last dead-lettered.';
COMMENT ON COLUMN outbox_dlq.state IS
    'dead, replaying, delivered (a replay succeeded), replaced (sent again with a new id) or dismissed (by an operator).';
COMMENT ON COLUMN outbox_dlq.replays IS 'The number of replays.';
COMMENT ON COLUMN outbox_dlq.replaced_by IS 'The new delivery id, if it was replaced.';

COMMENT ON TABLE outbox_events IS
    'Immutable events, each committed or staged together with the change that it describes. Partitioned by week for storage only.';
COMMENT ON COLUMN outbox_events.event_id IS 'A permanent id. A ref update that is captured again gets the same id.';
COMMENT ON COLUMN outbox_events.event_type IS 'The event type, such as RepositoryPushed.';
COMMENT ON COLUMN outbox_events.aggregate_id IS
    'The logical PARTITION KEY: events of one aggregate are ordered, and data could be sharded by it. For RepositoryPushed, the repository id.';
COMMENT ON COLUMN outbox_events.aggregate_name IS
    'The aggregate''s display name. Group endpoints match it by path prefix.';
COMMENT ON COLUMN outbox_events.ordering_key IS 'Selects the lane. Defaults to aggregate_id.';
COMMENT ON COLUMN outbox_events.created_at IS
    'The database time, read while the lanes are locked so that it follows their order.';
COMMENT ON COLUMN outbox_events.position_in_call IS
    'Orders the events of one call, which share created_at. 0 in rows that predate this column.';

COMMENT ON TABLE outbox_idempotency_keys IS
    'Keys that make a repeated enqueue return the first event. A separate table, because a unique key cannot span time partitions.';
COMMENT ON COLUMN outbox_idempotency_keys.event_id IS 'The event that first used the key.';
COMMENT ON COLUMN outbox_idempotency_keys.created_at IS
    'When the key was first used. It expires after the retention period.';

COMMENT ON TABLE outbox_jobs IS 'Bulk operations that any process can advance step by step. Finished jobs are kept.';
COMMENT ON COLUMN outbox_jobs.job_id IS 'The job id.';
COMMENT ON COLUMN outbox_jobs.kind IS
    'replay sends dead letters again. backfill sends an endpoint the stored events for which it has no delivery.';
COMMENT ON COLUMN outbox_jobs.state IS
    'running (also between steps), done, cancelled or failed (one step failed repeatedly).';
COMMENT ON COLUMN outbox_jobs.reason IS 'Only dead letters with this reason; NULL: any.';
COMMENT ON COLUMN outbox_jobs.since IS
    'The inclusive lower bound on failure time (replay) or event time (backfill). NULL: none.';
COMMENT ON COLUMN outbox_jobs.until IS
    'Replay: the exclusive upper bound on failure time, at most the job''s creation. Backfill: the job''s creation; later events count in items_taken_up.';
COMMENT ON COLUMN outbox_jobs.anyway IS
    'Whether to replay even if the receiver already has a newer event about the same subject.';
COMMENT ON COLUMN outbox_jobs.new_ids IS
    'Whether each replay gets a new delivery id, so that receivers do not discard it as a duplicate.';
COMMENT ON COLUMN outbox_jobs.rate IS 'The maximum number of items per second.';
COMMENT ON COLUMN outbox_jobs.items_total IS 'The number of items at creation, or the number found if that is higher.';
COMMENT ON COLUMN outbox_jobs.items_done IS 'The number of items enqueued.';
COMMENT ON COLUMN outbox_jobs.skipped IS 'The number of skipped items, by reason.';
COMMENT ON COLUMN outbox_jobs.after_event_at IS
    'Cursor: the event time of the last dead letter examined, or of the last event backfilled in an incomplete lane.';
COMMENT ON COLUMN outbox_jobs.after_lane_id IS 'Cursor: the lane.';
COMMENT ON COLUMN outbox_jobs.after_seq IS 'Cursor: the position in the lane.';
COMMENT ON COLUMN outbox_jobs.after_delivery_id IS 'Cursor: the delivery id.';
COMMENT ON COLUMN outbox_jobs.next_at IS
    'When the next step is due. Enforces the rate and the backoff after a failure.';
COMMENT ON COLUMN outbox_jobs.failures IS 'Consecutive failures of the current step.';
COMMENT ON COLUMN outbox_jobs.last_error IS 'The error of the last failure.';
COMMENT ON COLUMN outbox_jobs.worked_by IS 'The host and process that ran the last step, for display.';
COMMENT ON COLUMN outbox_jobs.created_at IS 'When the job was created.';
COMMENT ON COLUMN outbox_jobs.items_taken_up IS
    'Deliveries enqueued for live events that arrived while their lanes were held.';
COMMENT ON COLUMN outbox_jobs.transactions_before IS
    'Transactions with lower ids may not have seen a backfill''s endpoint, or may still commit dead letters that a replay covers.';
COMMENT ON COLUMN outbox_jobs.settled IS
    'Backfill: those transactions have ended, and the lanes in which they left events are held too.';

COMMENT ON TABLE outbox_lane_keys IS
    'Maps an endpoint and ordering key to a lane. Rows are inserted and deleted with their lanes, and never updated.';
COMMENT ON COLUMN outbox_lane_keys.ordering_key IS 'Deliveries with the same key are sent sequentially.';

COMMENT ON TABLE outbox_lanes IS
    'A lane is the ordered queue of one endpoint and ordering key. Its row holds its progress and the retry state of its head, the first pending delivery.';
COMMENT ON COLUMN outbox_lanes.lane_id IS 'The lane id. Multiple lanes are locked in this order.';
COMMENT ON COLUMN outbox_lanes.ordering_key IS
    'Deliveries with the same key are sent sequentially. For an unordered endpoint, the event id.';
COMMENT ON COLUMN outbox_lanes.last_seq IS
    'The position of the newest delivery. Assigned under this row''s lock, so a rollback leaves no gap.';
COMMENT ON COLUMN outbox_lanes.leased_until IS 'When the owner''s lease expires.';
COMMENT ON COLUMN outbox_lanes.owner IS 'The worker that claimed the lane.';
COMMENT ON COLUMN outbox_lanes.epoch IS
    'A fencing token, incremented by each claim or operator action. Results for an older epoch are discarded.';
COMMENT ON COLUMN outbox_lanes.strikes IS 'The head''s rejected attempts.';
COMMENT ON COLUMN outbox_lanes.unanswered IS 'The head''s transient failures that count toward max_unanswered.';
COMMENT ON COLUMN outbox_lanes.crashes IS 'Workers lost while holding the lane, since its head last made progress.';
COMMENT ON COLUMN outbox_lanes.may_have_arrived IS
    'Whether an earlier attempt may have reached the receiver without a response.';
COMMENT ON COLUMN outbox_lanes.last_error IS 'The head''s last error message.';
COMMENT ON COLUMN outbox_lanes.updated_at IS 'The last update by a worker or operator. Enqueuing does not change it.';
COMMENT ON COLUMN outbox_lanes.held_since IS
    'Events from this time on wait for the job service to append them. NULL: the lane is not held.';
COMMENT ON COLUMN outbox_lanes.turn IS
    'Increases as the lane advances. Lookups start at the highest value, to skip dead row versions.';

COMMENT ON TABLE outbox_partition_notes IS 'The retention state of individual partitions.';
COMMENT ON COLUMN outbox_partition_notes.partition IS 'The partition''s name in regclass format.';
COMMENT ON COLUMN outbox_partition_notes.ends_at IS 'The partition''s upper time bound.';
COMMENT ON COLUMN outbox_partition_notes.leaving_since IS
    'When it was marked for removal. This row is deleted once the partition is dropped.';
COMMENT ON COLUMN outbox_partition_notes.answers_removed_at IS
    'When its response bodies were deleted. Only for partitions of outbox_attempts.';

COMMENT ON TABLE outbox_retention IS 'The retention lease and the result of the last run.';
COMMENT ON COLUMN outbox_retention.only_row IS 'Limits the table to one row.';
COMMENT ON COLUMN outbox_retention.held_by IS
    'The random id of the run in progress. Only one runs at a time across all processes.';
COMMENT ON COLUMN outbox_retention.held_until IS
    'When the lease expires unless renewed, so that another run can start after a crash.';
COMMENT ON COLUMN outbox_retention.published_days IS
    'The retention period of the last run, in days. NULL before the first run.';
COMMENT ON COLUMN outbox_retention.succeeded_at IS 'When a run last finished.';
COMMENT ON COLUMN outbox_retention.failed_at IS 'When the last run failed. NULL if it did not fail.';
COMMENT ON COLUMN outbox_retention.error IS 'The error of the last run.';
COMMENT ON COLUMN outbox_retention.lanes_after IS
    'The cursor of the scan for empty lanes that follows a partition drop. NULL: no scan is scheduled.';

COMMENT ON TABLE outbox_retention_pins IS
    'Reasons to keep expired weekly partitions, as found by the last retention run.';
COMMENT ON COLUMN outbox_retention_pins.why IS
    'undelivered: a pending delivery. dead_letter: an unresolved dead letter. ended_lately: a delivery ended within the retention period. older_week: it has attempts for an older, pinned week. backfill: a job still needs its events.';
COMMENT ON COLUMN outbox_retention_pins.endpoint_id IS 'The endpoint of the deliveries.';

COMMENT ON TABLE outbox_windows IS
    'Concurrency and circuit state per endpoint and worker. For monitoring only: workers use their in-memory state.';
COMMENT ON COLUMN outbox_windows.in_flight IS 'The number of claimed lanes, each with one request in flight.';
COMMENT ON COLUMN outbox_windows.in_flight_limit IS
    'The current concurrency limit. Doubles after each round of prompt responses, and halves on transient failures.';
COMMENT ON COLUMN outbox_windows.silences_in_a_row IS 'Consecutive transient failures.';
COMMENT ON COLUMN outbox_windows.circuit IS
    'closed: deliveries are sent. open: the endpoint is unavailable and gets only probes.';

COMMENT ON COLUMN outbox_workers.node IS 'The host name and process id, for display.';
COMMENT ON COLUMN outbox_workers.heartbeat IS
    'A counter that the worker increments. Other workers compare successive readings, so clock skew does not matter.';
COMMENT ON COLUMN outbox_workers.heartbeat_at IS 'The time of the last heartbeat. Takeover does not depend on it.';
COMMENT ON COLUMN outbox_workers.stalled IS
    'The name of a loop (claims, recorder) that has stalled while the heartbeat continues. NULL: none.';

COMMENT ON TABLE outbox_workers_lost IS
    'Workers declared dead after missed heartbeats, kept for a day. One that recovers registers in outbox_workers again.';
COMMENT ON COLUMN outbox_workers_lost.node IS 'The host name and process id, for display.';
COMMENT ON COLUMN outbox_workers_lost.heartbeat_at IS 'The time of its last heartbeat.';
COMMENT ON COLUMN outbox_workers_lost.lost_at IS 'When another worker last took over its lanes.';

COMMENT ON VIEW outbox_partitions IS
    'The partitions of the outbox tables. Bounds are NULL unless they are a pair of timestamps.';

COMMENT ON FUNCTION outbox_delivery_hash IS 'The hash from which a delivery id is derived.';
COMMENT ON FUNCTION outbox_enqueue_and_claim IS
    'Like outbox_enqueue, and claims idle lanes for a worker in the producer''s process.';
COMMENT ON FUNCTION outbox_ensure_partitions IS 'Creates missing weekly partitions and returns their number.';
COMMENT ON FUNCTION outbox_forget_lane_keys IS 'Deletes the outbox_lane_keys rows of deleted lanes.';
COMMENT ON FUNCTION outbox_make_lanes IS
    'Creates missing lanes. During an unsettled backfill of their endpoint they start held, unless their key is in event_ids or event_ids is NULL.';
COMMENT ON FUNCTION outbox_matching_endpoints IS
    'The endpoints that receive an event of this type and aggregate. surehook.* events need an explicit subscription.';
COMMENT ON FUNCTION outbox_uuid_v7 IS 'Generates a version 7 UUID: Unix time in milliseconds and 74 random bits.';
COMMENT ON FUNCTION outbox_uuid_v8 IS 'Converts 16 bytes to a version 8 UUID.';

CREATE OR REPLACE FUNCTION outbox_delivery_hash(endpoint_id uuid, event_id uuid, webhook_name text)
 RETURNS bytea
 LANGUAGE sql
 STABLE PARALLEL SAFE STRICT
AS $function$
    -- STABLE because convert_to is. Declared IMMUTABLE, this function would not be inlined.
    SELECT substr(sha256(uuid_send(endpoint_id) || uuid_send(event_id) || convert_to(webhook_name, 'UTF8')), 1, 16)
$function$;

CREATE OR REPLACE FUNCTION outbox_enqueue_and_claim(event_type text, aggregate_id text, payload bytea, event_id uuid,
    aggregate_name text, ordering_key text, idempotency_key text, worker uuid, endpoint_ids uuid[],
    endpoint_versions timestamp with time zone[], leases_ms bigint[])
 RETURNS TABLE(enqueued_id uuid, already boolean, lane_id bigint, seq bigint, delivery_id uuid,
    created_at timestamp with time zone, endpoint_id uuid, epoch bigint, others boolean)
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
AS $function$
#variable_conflict use_column
DECLARE
    id uuid;
    is_known boolean;
    lanes bigint[];
    seqs bigint[];
    delivery_ids uuid[];
    at timestamptz;
BEGIN
    SELECT m.event_id, m.already INTO id, is_known
      FROM outbox_enqueue_many(ARRAY[$1], ARRAY[$2], ARRAY[$3], ARRAY[$4], ARRAY[$5], ARRAY[$6], ARRAY[$7]) AS m;
    -- The new deliveries are later than the transaction's start. If that was over an hour ago, the worker's poll finds
    -- them instead. A concurrently committed event with the same id also matches, but is not handed over: its delivery
    -- is not the last of its lane, or is in the lane of another key.
    SELECT array_agg(d.lane_id), array_agg(d.seq), array_agg(d.delivery_id), max(d.created_at) INTO lanes, seqs, delivery_ids, at
      FROM outbox_deliveries AS d
     WHERE NOT is_known AND d.event_id = id AND d.created_at >= now() AND d.created_at < now() + interval '1 hour';
    -- A lane with exactly one pending delivery was idle. This transaction has its row locked, so the ctid is stable.
    RETURN QUERY
    WITH claimed AS (
        UPDATE outbox_lanes AS l
           SET owner = worker, epoch = l.epoch + 1,
               leased_until = clock_timestamp() + leases_ms[array_position(endpoint_ids, l.endpoint_id)] * interval '1 millisecond',
               ready_at = clock_timestamp() + leases_ms[array_position(endpoint_ids, l.endpoint_id)] * interval '1 millisecond'
         WHERE l.ctid = ANY (ARRAY(SELECT (SELECT x.ctid FROM outbox_lanes AS x WHERE x.lane_id = w.lane_id ORDER BY x.turn DESC LIMIT 1)
                                     FROM unnest(lanes) AS w (lane_id)))
           AND l.owner IS NULL AND l.last_seq = l.done_seq + 1 AND l.endpoint_id = ANY (endpoint_ids)
           AND l.ordering_key IN (coalesce($6, $2), id::text)
           AND (SELECT e.state = 'active' AND e.updated_at = endpoint_versions[array_position(endpoint_ids, l.endpoint_id)]
                  FROM endpoints AS e WHERE e.endpoint_id = l.endpoint_id)
        RETURNING l.lane_id, l.last_seq, l.endpoint_id, l.epoch,
                  coalesce((SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = l.endpoint_id) > l.updated_at, false) AS others
    )
    SELECT id, is_known, n.lane_id, n.seq, n.delivery_id, at, c.endpoint_id, c.epoch, c.others
      FROM (SELECT) AS one LEFT JOIN unnest(lanes, seqs, delivery_ids) AS n (lane_id, seq, delivery_id) ON true
      LEFT JOIN claimed AS c ON c.lane_id = n.lane_id AND c.last_seq = n.seq;
END $function$;
