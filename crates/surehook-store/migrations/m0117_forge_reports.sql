-- A forge's signed webhook becomes the record of a push, and its body is passed on. Stored connections keep the bodies
-- that surehook renders.

ALTER TABLE forges ADD COLUMN push_body_from text NOT NULL DEFAULT 'forge' CHECK (push_body_from IN ('forge', 'mirror'));
COMMENT ON COLUMN forges.push_body_from IS 'The source of the body of a push in the forge''s own format. forge: its webhook. mirror: it is always rendered.';
UPDATE forges SET push_body_from = 'mirror', retained_settings = retained_settings || '{"push_body_from": "mirror"}';

ALTER TABLE forge_identities ADD COLUMN facts jsonb NOT NULL DEFAULT '{}' CHECK (jsonb_typeof(facts) = 'object');
COMMENT ON COLUMN forge_identities.facts IS 'The visibility and other facts for rendered bodies, from the latest listing or push webhook.';

CREATE TABLE forge_reports (
    report_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    connection_id uuid NOT NULL REFERENCES forges ON DELETE CASCADE,
    upstream_id bigint NOT NULL,
    ref bytea NOT NULL,
    kind text NOT NULL CHECK (kind IN ('push', 'create', 'delete')),
    old_value bytea CHECK (octet_length(old_value) IN (0, 20, 32)),
    new_value bytea CHECK (octet_length(new_value) IN (0, 20, 32)),
    pusher_name text,
    pusher_id bigint,
    pusher_email text,
    is_identified boolean NOT NULL,
    body bytea,
    claims jsonb,
    received_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    event_id uuid,
    is_verified boolean NOT NULL DEFAULT false,
    is_pending boolean NOT NULL DEFAULT true,
    CHECK ((body IS NULL) = (claims IS NULL)),
    CHECK (is_pending OR event_id IS NOT NULL)
);
CREATE INDEX forge_reports_pending ON forge_reports (connection_id, upstream_id, report_id) WHERE is_pending;
CREATE INDEX forge_reports_by_event ON forge_reports (event_id) WHERE event_id IS NOT NULL;
CREATE INDEX forge_reports_by_age ON forge_reports (received_at);
COMMENT ON TABLE forge_reports IS 'A signed push, create or delete webhook. It stays for the retention period, for backfills.';
COMMENT ON COLUMN forge_reports.report_id IS 'Increases in the order of arrival.';
COMMENT ON COLUMN forge_reports.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_reports.upstream_id IS 'The id of the repository in the forge. It may have no mirror yet.';
COMMENT ON COLUMN forge_reports.ref IS 'The full name of the ref.';
COMMENT ON COLUMN forge_reports.kind IS 'The event. A tag push of GitLab is a push.';
COMMENT ON COLUMN forge_reports.old_value IS 'The previous object id. Empty for a creation. NULL: the webhook lacks it.';
COMMENT ON COLUMN forge_reports.new_value IS 'The new object id. Empty for a deletion. NULL: the webhook lacks it.';
COMMENT ON COLUMN forge_reports.pusher_name IS 'The user name of the account.';
COMMENT ON COLUMN forge_reports.pusher_id IS 'Its id in the forge.';
COMMENT ON COLUMN forge_reports.pusher_email IS 'Its email address.';
COMMENT ON COLUMN forge_reports.is_identified IS 'The webhook had the name and creation time of the mirror.';
COMMENT ON COLUMN forge_reports.body IS 'The exact bytes. NULL: they are not passed on.';
COMMENT ON COLUMN forge_reports.claims IS 'The commits and addresses in the body.';
COMMENT ON COLUMN forge_reports.received_at IS 'When the webhook arrived.';
COMMENT ON COLUMN forge_reports.event_id IS 'The event of its update. A poll sets it before it moves the ref in the mirror.';
COMMENT ON COLUMN forge_reports.is_verified IS 'It describes that whole update, and the mirror has every commit that it names.';
COMMENT ON COLUMN forge_reports.is_pending IS 'That event is not committed yet.';

INSERT INTO forge_reports (connection_id, upstream_id, ref, kind, old_value, new_value,
                           pusher_name, pusher_id, pusher_email, is_identified, received_at)
SELECT DISTINCT ON (connection_id, upstream_id, ref)
       connection_id, upstream_id, ref, 'push', NULL::bytea, value, name, account_id, email, false, received_at
  FROM forge_pushers
 ORDER BY connection_id, upstream_id, ref, received_at DESC;
COMMENT ON TABLE forge_pushers IS 'Replaced by forge_reports. Only release 0.5.0 uses it.';

CREATE TABLE forge_awaited_refs (
    repository_id uuid NOT NULL REFERENCES repositories ON DELETE CASCADE,
    ref bytea NOT NULL,
    value bytea NOT NULL CHECK (octet_length(value) IN (0, 20, 32)),
    found_at timestamptz NOT NULL,
    awaited_since timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (repository_id, ref)
);
COMMENT ON TABLE forge_awaited_refs IS 'A fetched value of a ref that waits for its report.';
COMMENT ON COLUMN forge_awaited_refs.repository_id IS 'The mirror.';
COMMENT ON COLUMN forge_awaited_refs.ref IS 'The full name of the ref.';
COMMENT ON COLUMN forge_awaited_refs.value IS 'The object id. Empty for a deletion.';
COMMENT ON COLUMN forge_awaited_refs.found_at IS 'The start of the fetch that found it.';
COMMENT ON COLUMN forge_awaited_refs.awaited_since IS 'The start of the wait. The report of a value that was found no later renews it.';

CREATE TABLE forge_captured_updates (
    repository_id uuid NOT NULL REFERENCES repositories ON DELETE CASCADE,
    ref bytea NOT NULL,
    seq bigint NOT NULL,
    event_id uuid NOT NULL,
    old_value bytea NOT NULL CHECK (octet_length(old_value) IN (0, 20, 32)),
    new_value bytea NOT NULL CHECK (octet_length(new_value) IN (0, 20, 32)),
    is_gap boolean NOT NULL,
    kinds text[] NOT NULL,
    captured_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (repository_id, ref, seq)
);
CREATE INDEX forge_captured_updates_by_age ON forge_captured_updates (captured_at);
COMMENT ON TABLE forge_captured_updates IS 'The ref updates of the last hour, by which late and repeated reports are recognized.';
COMMENT ON COLUMN forge_captured_updates.repository_id IS 'The mirror.';
COMMENT ON COLUMN forge_captured_updates.ref IS 'The full name of the ref.';
COMMENT ON COLUMN forge_captured_updates.seq IS 'The number of the update within its ref.';
COMMENT ON COLUMN forge_captured_updates.event_id IS 'Its event.';
COMMENT ON COLUMN forge_captured_updates.old_value IS 'The previous object id. Empty for a creation.';
COMMENT ON COLUMN forge_captured_updates.new_value IS 'The new object id. Empty for a deletion.';
COMMENT ON COLUMN forge_captured_updates.is_gap IS 'It had no verified report, so it can stand for several updates.';
COMMENT ON COLUMN forge_captured_updates.kinds IS 'The kinds of its reports that have arrived.';
COMMENT ON COLUMN forge_captured_updates.captured_at IS 'When its event was recorded.';

CREATE TABLE forge_waiting_events (
    waiting_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    connection_id uuid NOT NULL REFERENCES forges ON DELETE CASCADE,
    upstream_id bigint NOT NULL,
    after_report_id bigint,
    event_id uuid NOT NULL,
    event_type text NOT NULL,
    aggregate_id text NOT NULL,
    aggregate_name text NOT NULL,
    ordering_key text NOT NULL,
    payload bytea NOT NULL
);
CREATE INDEX forge_waiting_events_in_order ON forge_waiting_events (connection_id, upstream_id, waiting_id);
COMMENT ON TABLE forge_waiting_events IS 'A relayed event that enters the outbox after the pushes that were reported before it.';
COMMENT ON COLUMN forge_waiting_events.waiting_id IS 'Increases in the order of arrival.';
COMMENT ON COLUMN forge_waiting_events.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_waiting_events.upstream_id IS 'The id of the repository in the forge.';
COMMENT ON COLUMN forge_waiting_events.after_report_id IS 'The last report that it waits for. NULL: it waits only for earlier rows.';
COMMENT ON COLUMN forge_waiting_events.event_id IS 'As in outbox_events.';
COMMENT ON COLUMN forge_waiting_events.event_type IS 'As in outbox_events.';
COMMENT ON COLUMN forge_waiting_events.aggregate_id IS 'As in outbox_events.';
COMMENT ON COLUMN forge_waiting_events.aggregate_name IS 'As in outbox_events.';
COMMENT ON COLUMN forge_waiting_events.ordering_key IS 'As in outbox_events.';
COMMENT ON COLUMN forge_waiting_events.payload IS 'The body of the webhook.';
