-- A connection polled every repository every minute, which exceeds the limits of hosted forges.
--
-- A running 0.3.0 writes no rows here. A connection gets its row before its first poll.

CREATE TABLE forge_budgets (
    connection_id uuid PRIMARY KEY REFERENCES forges ON DELETE CASCADE,
    is_interval_chosen boolean NOT NULL,
    requests_per_hour integer NOT NULL CHECK (requests_per_hour > 0),
    sweep_s integer NOT NULL CHECK (sweep_s > 0),
    is_stretched boolean NOT NULL,
    spent_until timestamptz NOT NULL DEFAULT now(),
    git_spent_until timestamptz NOT NULL DEFAULT now(),
    held_until timestamptz,
    is_token_rejected boolean NOT NULL DEFAULT false,
    deferred_at timestamptz
) WITH (fillfactor = 50);

COMMENT ON TABLE forge_budgets IS 'The request budget of each forge connection, which all servers share. Every request updates its row.';
COMMENT ON COLUMN forge_budgets.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_budgets.is_interval_chosen IS 'Whether the user gave forges.interval_s. Any value other than the default counts as given.';
COMMENT ON COLUMN forge_budgets.requests_per_hour IS 'The budget for the API and Git together.';
COMMENT ON COLUMN forge_budgets.sweep_s IS 'The time between the regular polls of each repository.';
COMMENT ON COLUMN forge_budgets.is_stretched IS 'Whether sweep_s is longer than forges.interval_s.';
COMMENT ON COLUMN forge_budgets.spent_until IS 'Until when the requests so far have used up the budget.';
COMMENT ON COLUMN forge_budgets.git_spent_until IS 'The same for the requests of Git alone.';
COMMENT ON COLUMN forge_budgets.held_until IS 'Until when no request is sent, because the forge has reported a rate limit.';
COMMENT ON COLUMN forge_budgets.is_token_rejected IS 'Whether polls wait for a successful listing, because the API has responded with 401.';
COMMENT ON COLUMN forge_budgets.deferred_at IS 'When a poll last had to wait for the budget.';

CREATE TABLE remote_hints (
    repository_id uuid PRIMARY KEY REFERENCES remotes ON DELETE CASCADE,
    activity_at timestamptz NOT NULL,
    blind_until timestamptz NOT NULL,
    has_changed boolean NOT NULL DEFAULT false,
    changed_at timestamptz,
    unchanged_at timestamptz
);

COMMENT ON TABLE remote_hints IS 'What the listings of a forge say about the activity in each repository.';
COMMENT ON COLUMN remote_hints.repository_id IS 'The mirror.';
COMMENT ON COLUMN remote_hints.activity_at IS 'The time of its last activity in the latest listing, by the clock of the forge.';
COMMENT ON COLUMN remote_hints.blind_until IS 'Until when, by the same clock, a push may leave activity_at unchanged.';
COMMENT ON COLUMN remote_hints.has_changed IS 'Whether activity_at has changed since the first listing.';
COMMENT ON COLUMN remote_hints.changed_at IS 'When a listing last found a change. NULL once a poll that started later has succeeded.';
COMMENT ON COLUMN remote_hints.unchanged_at IS 'The start of the last listing before that change, if it would have shown a push.';
