-- The forge's verdict on a run applies to its jobs, so each job names its run. A success also says if it proves nothing.
-- The next read of a commit fills both columns for its stored statuses.

ALTER TABLE status_origins
    ADD COLUMN parent_run_id bigint,
    ADD COLUMN caveat text;

COMMENT ON COLUMN status_origins.parent_run_id IS
    'For a job of the forge''s own CI, the run_id of its workflow run or pipeline. NULL: none, or unknown.';
COMMENT ON COLUMN status_origins.caveat IS
    'Why its success neither fails nor passes a build: neutral or allowed_failure. NULL: it is a plain result.';
