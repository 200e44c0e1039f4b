-- Returns a row for each connection with builds whose deciding read is overdue: their number, the first of their
-- repositories by name, the latest error, and the repositories whose reads were rejected.
--
-- $1        The seconds after which a read is overdue.
-- $2 to $5  The endpoints and their limits, for {ON_FORGES}.
--
-- {ON_FORGES}     The builds `b` on forges, with their next deadline `t.due_at`. See forge_statuses_on_forges.sql.
-- {IS_OPEN}       The build `b` is expected, running or missing. See expected.rs.
-- {IS_UNDECIDED}  A deadline has passed, and the forge has not been read since.
-- {GAP_MAX_S}     A deadline check without a heartbeat for this long is not running.

SELECT f.connection_id, count(*) AS builds, min(r.name) AS repository,
       coalesce(bool_or(b.forge_problem = 'rejected'), false) AS is_rejected,
       (array_agg(b.forge_error ORDER BY b.forge_tried_at DESC) FILTER (WHERE b.forge_problem IS NOT NULL))[1] AS error,
       (array_agg(b.forge_error_cause ORDER BY b.forge_tried_at DESC)
        FILTER (WHERE b.forge_problem IS NOT NULL))[1] AS cause,
       coalesce(array_agg(DISTINCT r.name) FILTER (WHERE b.forge_problem = 'rejected'), '{}') AS rejected_repositories
  FROM {ON_FORGES}, forges AS f
 WHERE {IS_OPEN} AND {IS_UNDECIDED} AND f.connection_id = m.connection_id
   -- Repositories that a working listing lacks have their own alert.
   AND (f.paused OR m.stopped IS NULL AND (f.missing = 0 OR b.forge_problem IS DISTINCT FROM 'rejected'))
   -- The time also counts from a change of the endpoint, and from one of the connection, which clears `forge_problem`
   -- and sets `forge_tried_at`.
   AND greatest(t.due_at, d.updated_at, CASE WHEN b.forge_problem IS NULL THEN b.forge_tried_at END)
       <= now() - make_interval(secs => $1)
   -- Without a running check, the deadlines are about to start again.
   AND EXISTS (SELECT FROM build_checks WHERE alive_at > now() - interval '{GAP_MAX_S} seconds')
 GROUP BY f.connection_id
