-- A build has passed only if nothing that is due is absent. The record that shows what is due keeps few updates, so each
-- build keeps what it lacks.

ALTER TABLE expected_builds
    ADD COLUMN due jsonb NOT NULL DEFAULT '{}',
    ADD COLUMN is_late_result_doubtful boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN expected_builds.due IS 'The workflows and stages that were due and absent at its last survey.';
COMMENT ON COLUMN expected_builds.is_late_result_doubtful IS 'Whether it was missing, and then finished with green statuses without having passed.';
COMMENT ON COLUMN expected_builds.survey_due_at IS 'When to add it to build_records, and to search for a precedent of its class if the endpoint expects only usual builds. NULL: done.';
