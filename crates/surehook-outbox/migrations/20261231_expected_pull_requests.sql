-- An endpoint that expects commit statuses also expects them for pull requests. Workers do not act on this column.
ALTER TABLE endpoints
    ADD COLUMN expect_pull_requests text NOT NULL DEFAULT 'all' CHECK (expect_pull_requests IN ('all', 'no-forks', 'none'));
COMMENT ON COLUMN endpoints.expect_pull_requests IS 'The delivered pull requests that must get the status expect_status: all, no-forks or none.';
