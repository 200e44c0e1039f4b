-- Monitoring queries keep their plans. One that was made while a partition was empty and analyzed scanned that whole
-- partition for each waiting lane, until the next analysis. A backlog in a new week could take seconds to measure.

CREATE FUNCTION outbox_oldest_head(lane_ids bigint[], done_seqs bigint[]) RETURNS timestamptz
LANGUAGE plpgsql STABLE STRICT
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
BEGIN
    RETURN (SELECT min(head.created_at) FROM unnest(lane_ids, done_seqs) AS l (lane_id, done_seq)
             CROSS JOIN LATERAL (SELECT d.created_at FROM outbox_deliveries AS d
                                  WHERE d.lane_id = l.lane_id AND d.seq = l.done_seq + 1 LIMIT 1) AS head);
END $$;
COMMENT ON FUNCTION outbox_oldest_head IS 'Internal. When the oldest of the next deliveries of these lanes was created.';
