-- Makes a purge cover the events that have been published by now.
--
-- $1  The purge.
--
-- {IS_OF_OWNER}     Whether `e` belongs to the owner of purge `j`, and is not erased yet (conditions.rs).
-- {STAGED_EVENTS}   The events of `j` up to `j.published_until` that await fan-out (conditions.rs).
-- {HAS_EARLIER_ID}  Whether the time in the id of `e` is before `j.published_until` (scoped_events.rs).
-- {PURGE_COLUMNS}   The columns of a Job.
--
-- Returns the purge.
WITH boundary AS MATERIALIZED (
    -- The clock is read once, after the snapshot is taken, so an event is either still staged in that or has an earlier
    -- time. An owner's newest event is later only if the clock was set back.
    SELECT j.owner, j.endpoint_id,
           greatest(clock_timestamp(),
                    (SELECT e.created_at FROM outbox_events AS e WHERE j.owner IS NOT NULL AND {IS_OF_OWNER}
                      ORDER BY e.created_at DESC LIMIT 1)) AS published_until
      FROM outbox_purges AS j WHERE j.job_id = $1
)
UPDATE outbox_purges AS j
   -- A staged event gets a later time at its fan-out, so its id is stored unless the id itself shows that it is
   -- earlier. The inner `j` hides the outer one, so that the fragments see the new boundary.
   SET (published_until, staged_event_ids) = (
           SELECT j.published_until, ARRAY(SELECT e.event_id FROM ({STAGED_EVENTS}) AS e WHERE NOT {HAS_EARLIER_ID})
             FROM boundary AS j)
 WHERE j.job_id = $1
RETURNING {PURGE_COLUMNS}
