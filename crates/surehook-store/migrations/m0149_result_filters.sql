-- Lets the list of builds read one page for a result, a mark or a ref, however rare it is.
--
-- A result is derived from the statuses when it is shown, so these indexes only select the builds that can have it.

ALTER TABLE expected_builds ADD COLUMN may_have_failed boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN expected_builds.may_have_failed IS 'Whether commit_sha or decided_by has had a failure or an error in any context. It only narrows the search for failed builds.';

UPDATE expected_builds AS b SET may_have_failed = true
 WHERE EXISTS (SELECT FROM commit_statuses AS s
                WHERE s.repository_id = b.repository_id AND s.sha = ANY (ARRAY[b.commit_sha, b.decided_by])
                  AND s.state IN ('failure', 'error') OFFSET 0);

-- Either the build or the status can come first. Triggers also cover the previous release during a rolling upgrade.
CREATE FUNCTION surehook_find_failure_of_build() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    NEW.may_have_failed := EXISTS (
        SELECT FROM commit_statuses
         WHERE repository_id = NEW.repository_id AND sha = ANY (ARRAY[NEW.commit_sha, NEW.decided_by])
           AND state IN ('failure', 'error'));
    RETURN NEW;
END $$;
COMMENT ON FUNCTION surehook_find_failure_of_build IS 'Internal. Sets may_have_failed from the statuses that are already stored.';

CREATE TRIGGER expected_builds_find_failure BEFORE INSERT OR UPDATE OF state, decided_by ON expected_builds
    FOR EACH ROW WHEN (NOT NEW.may_have_failed) EXECUTE FUNCTION surehook_find_failure_of_build();

CREATE FUNCTION surehook_mark_builds_of_failure() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
BEGIN
    -- Each alternative matches a partial index.
    UPDATE expected_builds SET may_have_failed = true
     WHERE repository_id = NEW.repository_id AND NOT may_have_failed
       AND (state = 'finished' AND commit_sha = NEW.sha
            OR state = 'finished' AND decided_by = NEW.sha
            OR state = 'dismissed' AND commit_sha = NEW.sha
            OR state IN ('expected', 'running', 'missing') AND commit_sha = NEW.sha);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_mark_builds_of_failure IS 'Internal. Sets may_have_failed for the builds of a new status.';

CREATE TRIGGER commit_statuses_mark_builds AFTER INSERT ON commit_statuses
    FOR EACH ROW WHEN (NEW.state IN ('failure', 'error')) EXECUTE FUNCTION surehook_mark_builds_of_failure();

-- The condition on after_sha is always true. Only the lists state it, so no other query's plan changes.
CREATE INDEX expected_builds_listed_failed ON expected_builds (delivered_at) WHERE after_sha <> '' AND may_have_failed;
CREATE INDEX expected_builds_listed_failed_by_repository ON expected_builds (repository_id, delivered_at)
    WHERE after_sha <> '' AND may_have_failed;
CREATE INDEX expected_builds_listed_unbuilt ON expected_builds (delivered_at)
    WHERE after_sha <> '' AND (state = 'dismissed' OR decided_by <> commit_sha);
CREATE INDEX expected_builds_listed_missed ON expected_builds (delivered_at)
    WHERE after_sha <> '' AND (was_missed OR state = 'missing');
CREATE INDEX expected_builds_listed_rescued ON expected_builds (delivered_at) WHERE after_sha <> '' AND rescued_at IS NOT NULL;
-- A whole name can be too long for an index. This one is not partial, because the planner needs the statistics of its expression.
CREATE INDEX expected_builds_listed_by_ref ON expected_builds (substr(ref, 1, 500), delivered_at);
