-- Stores the next state of a build, and stores or deletes the reason for its dismissal.
--
-- $1, $2  The event and the endpoint.
-- $3      The state that the caller has read. If the build has another by now, nothing is changed.
-- $4      The next state.
-- $5      When the build started, or NULL.
-- $6      The start of its deadlines, which only moves forward.
-- $7      The commit whose status decided the state, or NULL.
-- $8      Why it is dismissed. NULL in any other state.
-- $9      Why it was not rescued, or NULL.
-- $10     The status that decided the state, or NULL.
-- $11     Whether no workflow's trigger matches its update.

WITH saved AS (
    UPDATE expected_builds
       SET state = $4, started_at = $5, counted_from = greatest(counted_from, $6), decided_by = $7,
           was_missed = was_missed OR 'missing' IN (state, $4::text), rescue_obstacle = $9, deciding_status_id = $10,
           is_untriggered = $11,
           -- A build that has reported may set a precedent.
           survey_due_at = CASE WHEN $4::text IN ('running', 'finished') THEN now() ELSE survey_due_at END
     -- `IS TRUE` rules out a scan of a whole partial index, such as `expected_builds_open`.
     WHERE event_id = $1 AND endpoint_id = $2 AND (state = $3) IS TRUE RETURNING event_id, endpoint_id
), reopened AS (
    DELETE FROM build_endings
     WHERE $8::text IS NULL AND (event_id, endpoint_id) IN (SELECT event_id, endpoint_id FROM saved)
)
INSERT INTO build_endings (event_id, endpoint_id, reason)
SELECT event_id, endpoint_id, $8 FROM saved WHERE $8 IS NOT NULL
    ON CONFLICT (event_id, endpoint_id) DO UPDATE SET reason = excluded.reason
