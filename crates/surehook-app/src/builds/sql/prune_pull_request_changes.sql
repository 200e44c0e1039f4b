-- Deletes a batch of the expired changes of pull requests.
--
-- $1  The retention period, in days.
--
-- {RETENTION_START}  Its start.
-- {PRUNED_MAX}       The size of the batch.
-- {IS_OPEN}          The build `b` is expected, running or missing.

DELETE FROM pull_request_changes WHERE ctid = ANY (ARRAY(
    SELECT ctid FROM pull_request_changes AS c
     WHERE created_at < {RETENTION_START}
       -- A stored event can be sent again, and its change decides whether it is outdated or needs a build. Each LIMIT 1
       -- keeps its subquery a lookup.
       AND (SELECT true FROM outbox_events AS e WHERE event_id = c.event_id LIMIT 1) IS NULL
       -- Filters, and the end of the pull request, also apply to a missing build.
       AND (SELECT true FROM expected_builds AS b WHERE b.event_id = c.event_id AND ({IS_OPEN}) IS TRUE LIMIT 1) IS NULL
     LIMIT {PRUNED_MAX}))
