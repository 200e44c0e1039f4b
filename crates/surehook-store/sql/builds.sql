-- The triggers that keep the facts about expected builds current.

CREATE OR REPLACE FUNCTION surehook_count_seen_build()
RETURNS trigger
LANGUAGE plpgsql
SET enable_seqscan = off
SET search_path FROM CURRENT
AS $$
DECLARE
    old_day date := OLD.delivered_at AT TIME ZONE 'UTC';
    remaining bigint;
BEGIN
    IF OLD.started_at IS NOT NULL THEN
        UPDATE seen_build_counts SET builds = builds - 1
         WHERE day = old_day AND endpoint_id = OLD.endpoint_id AND repository_id = OLD.repository_id
        RETURNING builds INTO remaining;
    END IF;
    IF remaining = 0 THEN
        DELETE FROM seen_build_counts
         WHERE day = old_day AND endpoint_id = OLD.endpoint_id AND repository_id = OLD.repository_id;
    END IF;
    IF NEW.started_at IS NOT NULL THEN
        INSERT INTO seen_build_counts AS c (day, endpoint_id, repository_id, builds)
        VALUES (NEW.delivered_at AT TIME ZONE 'UTC', NEW.endpoint_id, NEW.repository_id, 1)
            ON CONFLICT (day, endpoint_id, repository_id) DO UPDATE SET builds = c.builds + 1;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_count_seen_build IS 'Internal. Applies a change of expected_builds to seen_build_counts.';

-- Either the build or the status can come first. Triggers also cover the previous release during a rolling upgrade.
CREATE OR REPLACE FUNCTION surehook_find_failure_of_build()
RETURNS trigger
LANGUAGE plpgsql
SET enable_seqscan = off
SET search_path FROM CURRENT
AS $$
BEGIN
    NEW.may_have_failed := EXISTS (
        SELECT FROM commit_statuses
         WHERE repository_id = NEW.repository_id AND sha = ANY (ARRAY[NEW.commit_sha, NEW.decided_by])
           AND state IN ('failure', 'error'));
    RETURN NEW;
END $$;
COMMENT ON FUNCTION surehook_find_failure_of_build IS
    'Internal. Sets may_have_failed from the statuses that are already stored.';

CREATE OR REPLACE FUNCTION surehook_mark_builds_of_failure()
RETURNS trigger
LANGUAGE plpgsql
SET enable_seqscan = off
SET search_path FROM CURRENT
AS $$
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

-- A trigger also covers the previous release during a rolling upgrade.
CREATE OR REPLACE FUNCTION surehook_classify_missing_build()
RETURNS trigger
LANGUAGE plpgsql
SET enable_seqscan = off
SET search_path FROM CURRENT
AS $$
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
