-- Stores which runs say nothing about a commit's code. The previous release reads neither column.

ALTER TABLE status_origins
    ADD COLUMN is_from_base boolean NOT NULL DEFAULT false,
    ADD COLUMN start_failure text;

COMMENT ON COLUMN status_origins.is_from_base IS 'Whether it is a run of pull_request_target, whose workflow comes from the base branch.';
COMMENT ON COLUMN status_origins.start_failure IS 'Why the run executed nothing: invalid_file, startup or no_steps. NULL: it did, or that is unknown.';
