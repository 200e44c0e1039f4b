-- An owner's events are those whose aggregate name begins with OWNER/. A backfill finds them by index, and a purge can
-- erase all of them.

-- The key is in lowercase because scopes ignore the case of a forge's names, and it is cut because a name has no limit.
-- It calls no function of surehook, so that an operator can build the index on each partition before the upgrade.
CREATE INDEX outbox_events_by_owner
    ON outbox_events (lower(left(split_part(aggregate_name, '/', 1), 255) COLLATE "C"), created_at)
    WHERE strpos(aggregate_name, '/') > 0 AND NOT is_erased;

-- A dead letter has a copy of the payload, and can outlive its event.
CREATE INDEX outbox_dlq_by_owner
    ON outbox_dlq (lower(left(split_part(aggregate_name, '/', 1), 255) COLLATE "C"))
    WHERE strpos(aggregate_name, '/') > 0 AND NOT is_erased;

ALTER TABLE outbox_purges
    ALTER COLUMN endpoint_id DROP NOT NULL,
    ADD COLUMN owner text,
    ADD COLUMN owner_endpoint_ids uuid[] NOT NULL DEFAULT '{}',
    ADD COLUMN endpoints_done integer NOT NULL DEFAULT 0 CHECK (endpoints_done >= 0),
    ADD COLUMN published_until timestamptz NOT NULL DEFAULT now(),
    ADD COLUMN staged_event_ids uuid[] NOT NULL DEFAULT '{}',
    ADD COLUMN awaited_by text,
    ADD CONSTRAINT outbox_purges_one_subject CHECK (num_nonnulls(endpoint_id, owner) = 1),
    DROP CONSTRAINT outbox_purges_phase_check,
    ADD CONSTRAINT outbox_purges_phase_check CHECK (
        phase IN ('responses', 'dead_letters', 'payloads', 'unsent_payloads', 'renderings', 'owner_payloads', 'owner_letters'));
CREATE INDEX outbox_purges_by_owner ON outbox_purges (owner) WHERE owner IS NOT NULL;
CREATE UNIQUE INDEX outbox_purges_one_unfinished_of_owner ON outbox_purges (owner) WHERE state <> 'done';

COMMENT ON TABLE outbox_purges IS 'Jobs that erase the history of a removed endpoint, or of an owner, step by step. Finished ones are kept.';
COMMENT ON COLUMN outbox_purges.endpoint_id IS 'The removed endpoint. NULL if the purge erases an owner.';
COMMENT ON COLUMN outbox_purges.owner IS 'The owner whose endpoints and events are erased.';
COMMENT ON COLUMN outbox_purges.owner_endpoint_ids IS 'The removed endpoints of that owner when the purge began.';
COMMENT ON COLUMN outbox_purges.endpoints_done IS 'How many of those endpoints have been erased.';
COMMENT ON COLUMN outbox_purges.published_until IS 'Events that were published after this time are kept.';
COMMENT ON COLUMN outbox_purges.staged_event_ids IS 'The events that awaited fan-out at that time, unless their ids show when they were published.';
COMMENT ON COLUMN outbox_purges.awaited_by IS 'The name of an endpoint that has yet to receive an event of the owner.';
COMMENT ON COLUMN outbox_purges.phase IS 'For an endpoint: responses, dead_letters, payloads, unsent_payloads. For an owner: responses, dead_letters and renderings of each endpoint, then owner_payloads and owner_letters.';
COMMENT ON COLUMN outbox_purges.after_key IS 'Cursor: the ordering key of a lane, or the id of an event in owner_payloads.';
