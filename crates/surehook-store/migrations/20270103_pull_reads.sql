-- A comparison kept its reads in memory. One that failed came first in every run, and a long first comparison repeated
-- its search. The reads now wait in a table, each with its own backoff, and a sweep adds to them.
--
-- A running 0.4.0 ignores the table and the columns.

CREATE TABLE forge_pull_reads (
    connection_id uuid REFERENCES forges ON DELETE CASCADE,
    upstream_id bigint,
    number bigint CHECK (number >= 0),
    changed_at timestamptz,
    is_baseline boolean NOT NULL DEFAULT false,
    due_at timestamptz NOT NULL DEFAULT now(),
    failures integer NOT NULL DEFAULT 0,
    problem text CHECK (problem IN ('unreachable', 'rejected')),
    last_error text,
    last_error_cause text,
    PRIMARY KEY (connection_id, upstream_id, number),
    CHECK (number = 0 OR changed_at IS NOT NULL),
    CHECK (num_nulls(nullif(failures, 0), problem, last_error, last_error_cause) IN (0, 4))
);

COMMENT ON TABLE forge_pull_reads IS 'The reads that the comparisons of each connection have yet to make. A successful read deletes its row.';
COMMENT ON COLUMN forge_pull_reads.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_pull_reads.upstream_id IS 'The id of the repository in the forge.';
COMMENT ON COLUMN forge_pull_reads.number IS 'The number of the pull request, or 0 for the list of the repository''s pull requests.';
COMMENT ON COLUMN forge_pull_reads.changed_at IS 'By the clock of the forge: the last known change of the pull request, or the oldest change to list. NULL: list the open ones.';
COMMENT ON COLUMN forge_pull_reads.is_baseline IS 'Whether it belongs to the first record of the open pull requests.';
COMMENT ON COLUMN forge_pull_reads.due_at IS 'When it is due.';
COMMENT ON COLUMN forge_pull_reads.failures IS 'The number of consecutive failed attempts.';
COMMENT ON COLUMN forge_pull_reads.problem IS 'The class of the last failure.';
COMMENT ON COLUMN forge_pull_reads.last_error IS 'The description of the last failure.';
COMMENT ON COLUMN forge_pull_reads.last_error_cause IS 'The cause of last_error, such as http_403.';

ALTER TABLE forge_comparisons
    ADD COLUMN is_draining boolean NOT NULL DEFAULT false,
    ADD COLUMN swept_at timestamptz NOT NULL DEFAULT now(),
    ADD COLUMN swept_id bigint NOT NULL DEFAULT 0;

COMMENT ON COLUMN forge_comparisons.is_draining IS 'Whether the last run had more reads than it could make. The next one continues them, and does not search.';
COMMENT ON COLUMN forge_comparisons.swept_at IS 'When the last repository had its turn in the sweep of open pull requests.';
COMMENT ON COLUMN forge_comparisons.swept_id IS 'The id of that repository in the forge.';

ALTER TABLE forge_pull_requests ADD COLUMN is_absent boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN forge_pull_requests.is_absent IS 'Whether the forge responded with 404 to the last read. The sweep then does not read it again.';
