-- Stores what the endpoints that send `latest` or `if-passed` may get, and what they have got.

CREATE TABLE deployments (
    endpoint_id uuid NOT NULL,
    repository_id uuid NOT NULL REFERENCES repositories,
    ref bytea NOT NULL,
    tag_prefix text,
    tag_version numeric[],
    started_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    revision bigint NOT NULL DEFAULT 0,
    changed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    due_at timestamptz DEFAULT clock_timestamp(),
    decided_at timestamptz,
    ref_seq bigint,
    head_sequence bigint NOT NULL DEFAULT 0,
    commits text[] NOT NULL DEFAULT '{}',
    state text NOT NULL DEFAULT 'waiting'
        CHECK (state IN ('waiting', 'held', 'stuck', 'cleared', 'unneeded', 'superseded')),
    detail text NOT NULL DEFAULT '',
    event_id uuid,
    sequence bigint NOT NULL DEFAULT 0,
    commit_sha text,
    requested_event_id uuid,
    requested_sequence bigint NOT NULL DEFAULT 0,
    busy_until timestamptz,
    base_sha text,
    sent_event_id uuid,
    sent_sequence bigint,
    sent_sha text,
    sent_at timestamptz,
    forced_delivery_ids uuid[] NOT NULL DEFAULT '{}',
    forced_sequence bigint NOT NULL DEFAULT 0,
    PRIMARY KEY (endpoint_id, repository_id, ref)
);
CREATE INDEX deployments_open ON deployments (repository_id) WHERE due_at IS NOT NULL;
COMMENT ON TABLE deployments IS 'Internal. For each ref, the one update that an endpoint with send latest or if-passed may get, and the last that it has got. Rows outlive their events.';
COMMENT ON COLUMN deployments.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN deployments.repository_id IS 'The repository.';
COMMENT ON COLUMN deployments.ref IS 'The full name of the ref.';
COMMENT ON COLUMN deployments.tag_prefix IS 'For a tag with a version, the text before that. Tags with the same prefix are compared.';
COMMENT ON COLUMN deployments.tag_version IS 'That version.';
COMMENT ON COLUMN deployments.started_at IS 'When the row was added, or the endpoint''s send last changed. A webhook that was withheld earlier stays withheld.';
COMMENT ON COLUMN deployments.revision IS 'Counts the changes of the row. A decision or a request is stored only for the revision that it has read.';
COMMENT ON COLUMN deployments.changed_at IS 'When a delivery, a status or a build last changed. Decisions become rarer from then on.';
COMMENT ON COLUMN deployments.due_at IS 'When to decide again. NULL: only when a delivery asks for that.';
COMMENT ON COLUMN deployments.decided_at IS 'When the facts of the decision were read. NULL: they have changed since.';
COMMENT ON COLUMN deployments.ref_seq IS 'The value of repository_refs.seq at that time.';
COMMENT ON COLUMN deployments.head_sequence IS 'The number of the ref''s newest push at that time.';
COMMENT ON COLUMN deployments.commits IS 'The objects whose statuses can change the decision, and the previous head while that may still be sent.';
COMMENT ON COLUMN deployments.state IS 'The decision: waiting, held, stuck (held, with an alert), cleared (it may be sent), unneeded or superseded.';
COMMENT ON COLUMN deployments.detail IS 'Its reason, for people.';
COMMENT ON COLUMN deployments.event_id IS 'The push that the decision is about: the newest, apart from those that need no build. NULL: none is stored.';
COMMENT ON COLUMN deployments.sequence IS 'Its number in the repository.';
COMMENT ON COLUMN deployments.commit_sha IS 'Its commit. NULL for a deletion.';
COMMENT ON COLUMN deployments.requested_event_id IS 'The push of the last request. It is stored before the request starts.';
COMMENT ON COLUMN deployments.requested_sequence IS 'The highest number of a requested push. No lower one is sent without force.';
COMMENT ON COLUMN deployments.busy_until IS 'When the last request times out. NULL once its end is recorded.';
COMMENT ON COLUMN deployments.base_sha IS 'The commit that the receiver is known to have, with which paths are compared. NULL: unknown.';
COMMENT ON COLUMN deployments.sent_event_id IS 'The last push that the receiver has accepted.';
COMMENT ON COLUMN deployments.sent_sequence IS 'Its number in the repository.';
COMMENT ON COLUMN deployments.sent_sha IS 'Its commit. NULL for a deletion.';
COMMENT ON COLUMN deployments.sent_at IS 'When it was accepted.';
COMMENT ON COLUMN deployments.forced_delivery_ids IS 'The deliveries that a person has forced, until a newer push is cleared.';
COMMENT ON COLUMN deployments.forced_sequence IS 'The number of the repository''s last push at that time. Pushes up to it are superseded.';

CREATE TABLE deployed_commits (
    repository_id uuid NOT NULL REFERENCES repositories,
    sha text COLLATE "C" NOT NULL,
    endpoint_id uuid NOT NULL,
    event_id uuid NOT NULL,
    context text NOT NULL,
    last_status_id bigint NOT NULL,
    requested_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (repository_id, sha, endpoint_id, event_id)
);
COMMENT ON TABLE deployed_commits IS 'Internal. The first request for each push that had passed. A context that first reports afterwards is the deployment''s own, and no part of the build.';
COMMENT ON COLUMN deployed_commits.repository_id IS 'The repository.';
COMMENT ON COLUMN deployed_commits.sha IS 'The commit.';
COMMENT ON COLUMN deployed_commits.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN deployed_commits.event_id IS 'The push.';
COMMENT ON COLUMN deployed_commits.context IS 'The endpoint''s expect_status at that time.';
COMMENT ON COLUMN deployed_commits.last_status_id IS 'The commit''s newest status at that time.';
COMMENT ON COLUMN deployed_commits.requested_at IS 'When the request started.';

ALTER TABLE repositories ADD COLUMN recaptured_at timestamptz;
COMMENT ON COLUMN repositories.recaptured_at IS 'When it was last captured again after a restore. The statuses and deliveries of earlier pushes may be lost.';

CREATE FUNCTION surehook_reconsider_deployments() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER commit_statuses_reconsider_deployments AFTER INSERT ON commit_statuses FOR EACH ROW
    EXECUTE FUNCTION surehook_reconsider_deployments();
CREATE TRIGGER expected_builds_reconsider_deployments AFTER UPDATE OF state, survey_due_at ON expected_builds
    FOR EACH ROW WHEN (NEW.state <> OLD.state OR NEW.survey_due_at IS DISTINCT FROM OLD.survey_due_at)
    EXECUTE FUNCTION surehook_reconsider_deployments();

CREATE FUNCTION surehook_hasten_status_read() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER status_reads_hasten AFTER INSERT OR UPDATE OF requested_at ON status_reads FOR EACH ROW
    WHEN (NEW.requested_at IS NOT NULL) EXECUTE FUNCTION surehook_hasten_status_read();

CREATE FUNCTION surehook_restart_deployments() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER endpoints_restart_deployments AFTER UPDATE OF send, state ON endpoints FOR EACH ROW
    WHEN (NEW.send <> OLD.send OR NEW.state = 'removed' AND OLD.send IN ('latest', 'if-passed'))
    EXECUTE FUNCTION surehook_restart_deployments();
