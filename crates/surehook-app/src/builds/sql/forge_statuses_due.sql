-- Lists the builds whose statuses this server should now read from their forges, most urgent first.
--
-- $1        The server's storage.
-- $2 to $5  The endpoints and their limits, for {ON_FORGES}. $4 has the seconds until a result is due.
--
-- {BUILD_COLUMNS}    The stored columns of an `ExpectedBuild`. See expected.rs.
-- {ON_FORGES}        The builds `b` on forges, with their next deadline `t.due_at`. See forge_statuses_on_forges.sql.
-- {IS_OPEN}          The build `b` is expected, running or missing. See expected.rs.
-- {IS_CHECKED_HERE}  The repository `r` is in this storage, or in one without a server. See expected.rs.
-- {IS_UNDECIDED}     A deadline has passed, and the forge has not been read since.
-- {INTERVAL}         The regular wait, which grows with `t.age` up to 10 minutes.
-- {BACKOFF_MAX_S}    The longest wait after the failure of a read that a decision needs.
-- {URGENT_AFTER_S}   A deciding read that is this late is halfway to an alert.
-- {LATE_NEW_S}       The wait between reads of a late build in the hour after its deadline.
-- {LATE_OLD_S}       That wait afterwards.
-- {LATE_EACH_S}      Each late build of a connection adds this much to the wait of those that are as new or as old.
-- {DUE_MAX}          The most rows to return.

WITH late AS MATERIALIZED (
    -- The builds that are or were missing, and have no result. People wait for the end of their alerts.
    SELECT jsonb_object_agg(key, wait_s) AS waits
      FROM (SELECT key, greatest(CASE WHEN is_new THEN {LATE_NEW_S} ELSE {LATE_OLD_S} END,
                                 {LATE_EACH_S} * count(*) OVER (PARTITION BY connection_id, is_new)) AS wait_s
              FROM (SELECT concat(b.event_id, b.endpoint_id) AS key, m.connection_id,
                           coalesce(t.due_at, b.counted_from) > now() - interval '1 hour' AS is_new
                      FROM {ON_FORGES} WHERE {IS_OPEN} AND (b.was_missed OR b.state = 'missing')) AS l) AS w
)
SELECT {BUILD_COLUMNS}, r.name AS repository,
       true AS is_on_forge, m.connection_id, m.upstream_id, now() AS as_of,
       {IS_UNDECIDED} AS is_deciding, b.is_evidence_requested
  FROM {ON_FORGES}
 WHERE ({IS_OPEN} OR b.forge_is_running AND b.delivered_at > now() - interval '1 day'
        -- A finished build is read once more after the deadline for its result, in case a further stage has started.
        -- The bound on `delivered_at` is the same for all rows, so `expected_builds_by_time` can apply it.
        OR b.state = 'finished' AND t.due_at > b.forge_read_at AND t.due_at <= now()
           AND b.delivered_at > now() - interval '1 day'
                                - (SELECT max(s) FROM unnest($4::integer[]) AS s) * interval '1 second')
   AND {IS_CHECKED_HERE} AND now() >= CASE
       -- A build is read at its deadline. After a failure, the wait doubles.
       WHEN {IS_UNDECIDED} AND b.forge_problem IS NULL THEN t.due_at
       WHEN {IS_UNDECIDED}
            THEN b.forge_tried_at + least(b.forge_tried_at - t.due_at, interval '{BACKOFF_MAX_S} seconds')
       -- A rescue waits for this read.
       WHEN b.is_evidence_requested AND b.forge_problem IS NULL THEN now()
       WHEN b.is_evidence_requested THEN b.forge_tried_at + interval '{BACKOFF_MAX_S} seconds'
       -- Regular reads begin a minute after the delivery. The wait then doubles up to 10 minutes, and is later a sixth
       -- of the build's age.
       WHEN b.forge_tried_at IS NULL THEN b.delivered_at + interval '1 minute'
       ELSE b.forge_tried_at + least(
            greatest({INTERVAL}, t.age / 6),
            -- A late build is read sooner, unless its last read has failed. The lookup is in a JSON object, because
            -- `late` has no index. Without a late build, `late` is not computed.
            CASE WHEN (b.was_missed OR b.state = 'missing') AND b.forge_problem IS NULL
                 THEN ((SELECT waits FROM late) ->> concat(b.event_id, b.endpoint_id))::integer * interval '1 second'
            END) END
 -- Urgent reads come first, because a slow forge lets a run make only a few. The order is otherwise random, so that no
 -- failing commit can hold back the others.
 ORDER BY is_deciding DESC,
          ({IS_UNDECIDED} AND b.forge_problem IS NULL AND t.due_at < now() - interval '{URGENT_AFTER_S} seconds') DESC,
          b.is_evidence_requested DESC, random() LIMIT {DUE_MAX}
