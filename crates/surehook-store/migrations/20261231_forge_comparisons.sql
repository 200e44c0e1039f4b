-- Pull requests are compared with what was relayed, push events name the account from the forge's webhook, and a
-- webhook that no longer reports changes is noticed.

CREATE TABLE forge_pull_requests (
    connection_id uuid REFERENCES forges ON DELETE CASCADE,
    upstream_id bigint,
    number bigint,
    head text NOT NULL,
    is_open boolean NOT NULL,
    is_draft boolean NOT NULL,
    updated_at timestamptz NOT NULL,
    source text NOT NULL CHECK (source IN ('hook', 'reconstructed', 'unsent')),
    recorded_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    reconstructed_until timestamptz,
    compared_until timestamptz,
    error text,
    PRIMARY KEY (connection_id, upstream_id, number)
);

COMMENT ON TABLE forge_pull_requests IS 'The state of each pull request that was last relayed. It commits with that event.';
COMMENT ON COLUMN forge_pull_requests.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_pull_requests.upstream_id IS 'The id of the repository in the forge.';
COMMENT ON COLUMN forge_pull_requests.number IS 'The number of the pull request in that repository.';
COMMENT ON COLUMN forge_pull_requests.head IS 'The id of its head commit.';
COMMENT ON COLUMN forge_pull_requests.is_open IS 'False if it is closed or merged.';
COMMENT ON COLUMN forge_pull_requests.is_draft IS 'Whether it is marked as a draft.';
COMMENT ON COLUMN forge_pull_requests.updated_at IS 'The time of that state, by the clock of the forge.';
COMMENT ON COLUMN forge_pull_requests.source IS 'hook: the forge''s event was relayed. reconstructed: surehook built the event. unsent: there was no event for this state.';
COMMENT ON COLUMN forge_pull_requests.recorded_at IS 'When that state was stored. A closed pull request expires two weeks later.';
COMMENT ON COLUMN forge_pull_requests.reconstructed_until IS 'The updated_at of the last reconstructed event, which replaces all events up to that time.';
COMMENT ON COLUMN forge_pull_requests.compared_until IS 'The time of the last change that a comparison has covered, by the clock of the forge. NULL: it must be compared.';
COMMENT ON COLUMN forge_pull_requests.error IS 'Why the missing event for this state could not be built. It is reported for a day.';

CREATE TABLE forge_comparisons (
    connection_id uuid PRIMARY KEY REFERENCES forges ON DELETE CASCADE,
    tracked_since timestamptz,
    next_run_at timestamptz NOT NULL DEFAULT now(),
    selections jsonb NOT NULL DEFAULT '{}',
    baseline_at timestamptz,
    listed_until timestamptz,
    failing_since timestamptz,
    failure_persists boolean NOT NULL DEFAULT false,
    last_error text,
    CHECK ((baseline_at IS NULL) = (listed_until IS NULL)),
    CHECK ((failing_since IS NULL) = (last_error IS NULL))
) WITH (fillfactor = 70);

COMMENT ON TABLE forge_comparisons IS 'The schedule and position of the comparison of each connection''s pull requests.';
COMMENT ON COLUMN forge_comparisons.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_comparisons.tracked_since IS 'Since when relayed events are in forge_pull_requests. NULL: the connection is older than that table, and no server that fills it has run yet.';
COMMENT ON COLUMN forge_comparisons.next_run_at IS 'When a comparison is due.';
COMMENT ON COLUMN forge_comparisons.selections IS 'Since when each endpoint selects the connection''s pull requests, by its id.';
COMMENT ON COLUMN forge_comparisons.baseline_at IS 'The start of the comparison that recorded all open pull requests. NULL: none has yet.';
COMMENT ON COLUMN forge_comparisons.listed_until IS 'All changes before this time, by the clock of the forge, have been compared.';
COMMENT ON COLUMN forge_comparisons.failing_since IS 'When the first of the consecutive failed comparisons finished.';
COMMENT ON COLUMN forge_comparisons.failure_persists IS 'Whether they have lasted long enough for an alert, although the repositories can be listed.';
COMMENT ON COLUMN forge_comparisons.last_error IS 'The cause of the last of them.';

INSERT INTO forge_comparisons (connection_id) SELECT connection_id FROM forges;

CREATE TABLE forge_pushers (
    connection_id uuid REFERENCES forges ON DELETE CASCADE,
    upstream_id bigint,
    ref bytea,
    value bytea,
    name text NOT NULL,
    account_id bigint,
    email text,
    received_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (connection_id, upstream_id, ref, value)
);

COMMENT ON TABLE forge_pushers IS 'The account that a signed webhook names for a ref update. A row is deleted by the capture of that update, or after a day.';
COMMENT ON COLUMN forge_pushers.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_pushers.upstream_id IS 'The id of the repository in the forge.';
COMMENT ON COLUMN forge_pushers.ref IS 'The full name of the ref.';
COMMENT ON COLUMN forge_pushers.value IS 'Its new object id. Empty for a deletion.';
COMMENT ON COLUMN forge_pushers.name IS 'The user name of the account.';
COMMENT ON COLUMN forge_pushers.account_id IS 'Its id in the forge.';
COMMENT ON COLUMN forge_pushers.email IS 'Its email address.';
COMMENT ON COLUMN forge_pushers.received_at IS 'When the webhook arrived.';

CREATE TABLE forge_listeners (
    connection_id uuid PRIMARY KEY REFERENCES forges ON DELETE CASCADE,
    topics text[] NOT NULL DEFAULT '{}' CHECK (topics <@ '{default_branch,other_branch,pull_request}'),
    listening_since timestamptz NOT NULL DEFAULT now(),
    listening_until timestamptz NOT NULL DEFAULT '-infinity'
) WITH (fillfactor = 70);

COMMENT ON TABLE forge_listeners IS 'Which changes the webhook of each connection is expected to report.';
COMMENT ON COLUMN forge_listeners.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_listeners.topics IS 'The kinds of changes that it has reported since its secret was created.';
COMMENT ON COLUMN forge_listeners.listening_since IS 'Since when webhooks have been accepted without an interruption.';
COMMENT ON COLUMN forge_listeners.listening_until IS 'When a server last confirmed that.';

INSERT INTO forge_listeners (connection_id, topics)
SELECT DISTINCT connection_id, '{default_branch}'::text[] FROM remotes AS m JOIN forges AS f USING (connection_id)
 WHERE m.last_hook_at > f.created_at;

CREATE TABLE forge_unreported_changes (
    connection_id uuid REFERENCES forges ON DELETE CASCADE,
    upstream_id bigint,
    change_id uuid DEFAULT gen_random_uuid(),
    found_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (connection_id, upstream_id, change_id)
);

COMMENT ON TABLE forge_unreported_changes IS 'The changes that a poll or a comparison found, and that the webhook should have reported. The next webhook of the repository deletes them.';
COMMENT ON COLUMN forge_unreported_changes.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_unreported_changes.upstream_id IS 'The id of the repository in the forge.';
COMMENT ON COLUMN forge_unreported_changes.change_id IS 'Distinguishes the changes of one repository.';
COMMENT ON COLUMN forge_unreported_changes.found_at IS 'When a poll found it, or when the pull request changed.';
