-- A missing build outlives its event and the builds that follow it, so its row gets what its alert needs from them.

ALTER TABLE expected_builds ADD COLUMN ref_class text, ADD COLUMN expired_build_at timestamptz;
COMMENT ON COLUMN expected_builds.ref_class IS 'default_branch, tags or other. Set by a trigger when the build becomes missing.';
COMMENT ON COLUMN expected_builds.expired_build_at IS 'For a missing build: when the last build of its repository and endpoint began that has worked, and has expired since.';

-- A trigger also covers the previous release during a rolling upgrade.
CREATE FUNCTION surehook_classify_missing_build() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    NEW.ref_class := coalesce(
        (SELECT outbox_ref_class(event_type, payload) FROM outbox_events WHERE event_id = NEW.event_id LIMIT 1),
        -- Only the event names the default branch.
        CASE WHEN position('refs/tags/' IN NEW.ref) = 1 THEN 'tags'
             WHEN NEW.ref IN ('refs/heads/main', 'refs/heads/master') THEN 'default_branch'
             ELSE 'other' END);
    RETURN NEW;
END $$;
COMMENT ON FUNCTION surehook_classify_missing_build IS 'Internal. Sets expected_builds.ref_class.';

CREATE TRIGGER expected_builds_classify BEFORE INSERT OR UPDATE OF state ON expected_builds
    FOR EACH ROW WHEN (NEW.state = 'missing' AND NEW.ref_class IS NULL) EXECUTE FUNCTION surehook_classify_missing_build();

UPDATE expected_builds SET state = 'missing' WHERE state = 'missing';
