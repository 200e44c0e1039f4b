-- Earlier releases have removed history that old dead letters and missing builds depend on. This assumes the worst
-- about it: a replay needs --force, and the next failure gets a page.

DO $$
DECLARE
    -- NULL if retention has never run.
    complete_since timestamptz := (
        SELECT greatest(removed_until, succeeded_at - published_days * interval '1 day',
                        (SELECT max(ends_at) FROM outbox_partition_notes WHERE compacted_at IS NOT NULL))
          FROM outbox_retention);
BEGIN
    UPDATE outbox_dlq AS q SET may_be_outdated = true
     WHERE q.event_created_at < complete_since
       -- Nothing has overtaken a letter that blocks an ordered lane.
       AND NOT EXISTS (SELECT FROM outbox_lanes AS l
                        WHERE l.lane_id = q.lane_id AND l.done_seq < q.seq AND q.replays = 0
                          AND q.ordering_key <> q.event_id::text)
       AND CASE
           WHEN q.is_outdated THEN true
           -- A push is safe if its ref still has the pushed value.
           WHEN q.event_type = 'RepositoryPushed' THEN NOT EXISTS (
               SELECT FROM outbox_events AS e
                 JOIN repositories AS r ON r.repository_id::text = e.aggregate_id
                 JOIN repository_refs AS f
                   ON f.repository_id = r.repository_id AND f.ref = convert_to(outbox_push_ref(e.payload), 'UTF8')
                WHERE e.event_id = q.event_id AND e.created_at = q.event_created_at
                  AND position(convert_to('"after":"' || encode(f.value, 'hex'), 'UTF8') IN e.payload) > 0 OFFSET 0)
           WHEN outbox_is_repository_event(q.event_type) THEN q.event_type ~* '(pull|merge).request'
           -- Any other event is safe if it has no subject, or is the last of its lane.
           ELSE EXISTS (SELECT FROM outbox_events AS e, outbox_lanes AS l
                         WHERE e.event_id = q.event_id AND e.created_at = q.event_created_at
                           AND l.lane_id = q.lane_id AND l.last_seq > q.seq
                           AND outbox_lane_subject(e.payload) IS NOT NULL OFFSET 0) END;

    INSERT INTO outbox_expired_successes (endpoint_id, source, succeeded_at)
    SELECT DISTINCT endpoint_id, outbox_event_source(q.event_type, q.aggregate_id), least(s.last_success_at, complete_since)
      FROM outbox_dlq AS q JOIN endpoint_successes AS s USING (endpoint_id)
     WHERE q.state = 'dead' AND q.failed_at < complete_since AND q.failed_at < s.last_success_at
        ON CONFLICT DO NOTHING;

    UPDATE expected_builds SET expired_build_at = complete_since WHERE state = 'missing' AND delivered_at < complete_since;
END $$;
