-- Alerts have a title, and those about builds say why each is missing and what has become of it.
-- The previous release ignores these columns, and its rows have the defaults.

ALTER TABLE alerts ADD COLUMN title text;

COMMENT ON COLUMN alerts.title IS 'What is wrong and where, in one line. If it is NULL, the title follows from the kind and the name.';

ALTER TABLE alert_pages ADD COLUMN builds jsonb NOT NULL DEFAULT '{}' CHECK (jsonb_typeof(builds) = 'object');

COMMENT ON COLUMN alert_pages.builds IS 'The builds that its message and its follow-ups have named, each as it was last reported.';

ALTER TABLE expected_builds
    ADD COLUMN deciding_status_id bigint,
    ADD COLUMN has_conflict boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN expected_builds.deciding_status_id IS 'The status that decided the state, for messages. It may have expired.';
COMMENT ON COLUMN expected_builds.has_conflict IS 'Whether its pull request could not be merged at the last read after its deadline.';
