-- An application's event was indexed and found by commit if its payload contained `"refs/`. Only its type now makes an
-- event a push. Building the index blocks the writers of events until the migration commits.
DROP INDEX outbox_events_by_commit;
CREATE INDEX outbox_events_by_commit ON outbox_events USING gin (surehook_push_commits(payload, 7) COLLATE "C") WITH (fastupdate = off)
    WHERE event_type = 'RepositoryPushed';

-- Replacing a view resets its options, so they are set again.
DO $$
DECLARE
    options text := (SELECT array_to_string(reloptions, ', ') FROM pg_class WHERE oid = 'surehook_push_events'::regclass);
BEGIN
CREATE OR REPLACE VIEW surehook_push_events AS
SELECT event_id, event_type, aggregate_id COLLATE "C" AS aggregate_id, created_at, payload,
       surehook_push_field(payload, 'ref') COLLATE "C" AS ref,
       (aggregate_id || ' ' || surehook_push_field(payload, 'ref')) COLLATE "C" AS repository_ref,
       lpad(surehook_push_field(payload, 'sequence'), 19, '0') COLLATE "C" AS padded_sequence,
       surehook_push_commits(payload, 7) COLLATE "C" AS short_commits, position_in_call
  FROM outbox_events
 WHERE event_type = 'RepositoryPushed';
    IF options <> '' THEN
        EXECUTE format('ALTER VIEW surehook_push_events SET (%s)', options);
    END IF;
END $$;
COMMENT ON VIEW surehook_push_events IS 'Pushes with their indexed fields. Internal.';
