-- One page of the list of pushes and pull requests, newest first, for a few repositories.
--
-- Read list_by_time.sql first, which explains the two sources, the keys and WITH TIES. That statement would read the
-- entries of all other repositories to find those of a quiet one. This one takes up to a page from each source of
-- each wanted repository, so its cost grows with their number instead.
--
-- $1          The size of the page.
-- $2, $3, $4  The key of the previous page's last entry. NULL for the first page.
-- $5          The ids of the repositories, as text. Never NULL, and at most REPOSITORIES_PROBED_MAX (search.rs).
--
-- {IS_SELECTED}  The entry follows that key, and belongs to one of those repositories. See list_is_selected.sql.
-- {EVENT_TYPE}   The event type of a push.
--
-- Returns the keys of the entries, in descending order.

SELECT created_at, coalesce(padded_sequence, '') AS padded_sequence, event_id
  FROM unnest($5::text[]) AS id,
       -- This subquery runs once for each repository `id`.
       LATERAL (
           -- Its pushes. They are read by number, because `outbox_events_by_sequence` (repository, number) has them
           -- in order, without the repository's other events. This relies on a later push having a higher number.
           (SELECT created_at, padded_sequence, event_id
              FROM surehook_push_events
             -- That index has no time, so the scan of a partition skips the pushes of earlier pages one by one.
             WHERE {IS_SELECTED}
               AND event_type = '{EVENT_TYPE}' AND aggregate_id = id
               -- This leaves out the events without a number, which would come first in descending order.
               AND padded_sequence > ''
             ORDER BY padded_sequence DESC
             LIMIT $1::bigint)
           UNION ALL
           -- Its pull requests, through the index `pull_request_changes_listed_by_repository` (repository, time).
           (SELECT created_at, padded_sequence, event_id
              FROM pull_request_changes,
                   LATERAL (SELECT ''::text AS padded_sequence, repository_id::text AS aggregate_id) AS c
             WHERE change IN ('updated', 'resumed') AND {IS_SELECTED}
               -- This is always true. The index is partial, and only a statement with this condition can use it.
               AND head_sha <> ''
               -- This means `= id`. With `=`, the planner would drop the repository from the order, and could then
               -- read the pull requests of all repositories by time.
               AND repository_id BETWEEN id::uuid AND id::uuid
             ORDER BY repository_id DESC, created_at DESC
             FETCH FIRST ($1::bigint) ROWS WITH TIES)
       ) AS listed
 -- Merges all sources by the whole key. The next page reads the entries that are cut off here again.
 ORDER BY 1 DESC, 2 DESC, 3 DESC
 LIMIT $1
