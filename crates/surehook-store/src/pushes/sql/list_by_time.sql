-- One page of the list of pushes and pull requests, newest first, for all repositories or for many.
--
-- The list has two sources: the pushes among the outbox's events, and the heads in `pull_request_changes`. Each is
-- read backwards by time, starting at the end of the previous page, until it could fill the page alone. Entries of
-- other repositories are read and skipped, so list_by_repository.sql is used instead for a few repositories.
--
-- $1          The size of the page.
-- $2, $3, $4  The key of the previous page's last entry. NULL for the first page.
-- $5          The ids of the repositories, or NULL for all.
--
-- {IS_SELECTED}  The entry follows that key, and belongs to one of those repositories. See list_is_selected.sql.
-- {EVENT_TYPE}   The event type of a push.
--
-- Returns the keys of the entries, in descending order. A key has three parts:
--
-- created_at       When the push was captured, or the pull request's event arrived.
-- padded_sequence  Orders the pushes that were captured together, and so have the same time. It is the number of the
--                  push in its repository, as text of 19 digits. It is empty for a pull request, and for an event
--                  without a number that an application has published under the type of a push.
-- event_id         Breaks the remaining ties.

SELECT created_at, coalesce(padded_sequence, '') AS padded_sequence, event_id
  FROM (
        -- Pushes. The view extracts `padded_sequence` from the payloads in `outbox_events`.
        (SELECT created_at, padded_sequence, event_id
           FROM surehook_push_events
          WHERE {IS_SELECTED}
            -- The collation and the length change no result. They select the partial index `outbox_events_by_type`
            -- (type, time), so that events of other types are not read.
            AND event_type COLLATE "C" = '{EVENT_TYPE}' AND octet_length(event_type) > 0
          -- The index does not order the entries of one time. LIMIT could keep the wrong ones of them, and no later
          -- page would show the others. WITH TIES keeps all entries of the last time, for the final sort.
          ORDER BY created_at DESC
          FETCH FIRST ($1::bigint) ROWS WITH TIES)
        UNION ALL
        -- Pull requests, through the index `pull_request_changes_by_time`.
        (SELECT created_at, padded_sequence, event_id
           FROM pull_request_changes,
                -- This reads no table. It adds the two columns of a push that {IS_SELECTED} needs.
                LATERAL (SELECT ''::text AS padded_sequence, repository_id::text AS aggregate_id) AS c
          -- The changes that ask for a build: `updated` (opened, or a new head) and `resumed` (reopened, or no
          -- longer a draft).
          WHERE change IN ('updated', 'resumed') AND {IS_SELECTED}
          ORDER BY created_at DESC
          FETCH FIRST ($1::bigint) ROWS WITH TIES)
       ) AS listed
 -- Merges the sources by the whole key. The next page reads the entries that are cut off here again.
 ORDER BY 1 DESC, 2 DESC, 3 DESC
 LIMIT $1
