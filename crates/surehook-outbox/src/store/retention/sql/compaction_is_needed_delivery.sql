-- Whether a row of an expired partition of outbox_deliveries must be kept.
--
-- $1  Deliveries that ended at or after this time are kept.
--
-- {PARTITION}     The partition.
-- {ENDS_AT}       Its exclusive end.
-- {OPEN_LETTERS}  The dead letters that can still be replayed.
(lane_id, seq) IN (
    -- Pending deliveries.
    SELECT d.lane_id, d.seq FROM outbox_lanes AS l JOIN {PARTITION} AS d ON d.lane_id = l.lane_id AND d.seq > l.done_seq
     WHERE l.last_seq > l.done_seq
    UNION ALL
    -- The deliveries of those dead letters.
    SELECT d.lane_id, d.seq FROM {OPEN_LETTERS} AS q JOIN {PARTITION} AS d ON d.delivery_id = q.delivery_id
    UNION ALL
    -- Deliveries that ended lately. OFFSET 0 keeps this one range of the attempts' index for each lane.
    SELECT l.lane_id, ended.seq FROM outbox_lanes AS l CROSS JOIN LATERAL (
           SELECT a.seq FROM outbox_attempts AS a
            WHERE a.lane_id = l.lane_id AND a.ends IS NOT NULL AND a.created_at >= $1
              AND a.seq >= (SELECT min(d.seq) FROM {PARTITION} AS d WHERE d.lane_id = l.lane_id)
              AND a.seq <= (SELECT max(d.seq) FROM {PARTITION} AS d WHERE d.lane_id = l.lane_id) OFFSET 0) AS ended
     WHERE l.updated_at >= $1
    UNION ALL
    -- Each ref's last delivered and last withheld push after a dead letter. Without those, its replay would not be
    -- refused as outdated.
    SELECT d.lane_id, max(d.seq)
      FROM (SELECT q.lane_id, min(q.seq) AS seq FROM {OPEN_LETTERS} AS q WHERE q.event_created_at < '{ENDS_AT}'
             GROUP BY 1) AS dead
      JOIN {PARTITION} AS d ON d.lane_id = dead.lane_id AND d.seq > dead.seq
      JOIN outbox_attempts AS a ON a.lane_id = d.lane_id AND a.seq = d.seq
           AND (a.ends = 'published' OR outbox_is_withheld(a.ends, a.cause_code, a.worker))
      JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at = d.event_created_at
     WHERE e.event_type = 'RepositoryPushed' AND e.created_at < '{ENDS_AT}'
     GROUP BY d.lane_id, a.ends, outbox_push_ref(e.payload))
