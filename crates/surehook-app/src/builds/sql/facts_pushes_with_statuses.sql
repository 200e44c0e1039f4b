-- Lists the first pushes to each of several refs that name a commit with a status.
--
-- $1 to $3  The refs, each with the time of its first push.
-- $4        The most rows for each, or NULL for all.
--
-- {ASKED}                 Those refs, numbered by `nth`.
-- {IS_PUSH_TO_ASKED_REF}  The event is a push to that ref, from that time on.

SELECT asked.nth, found.event_id
  FROM {ASKED},
       LATERAL (
       SELECT e.event_id
         FROM (SELECT event_id, created_at, payload FROM surehook_push_events
                -- Without any status in the repository, no push is read.
                WHERE {IS_PUSH_TO_ASKED_REF}
                  AND EXISTS (SELECT FROM commit_statuses WHERE repository_id = asked.repository_id OFFSET 0)
                -- OFFSET 0 keeps this a separate, ordered scan, so no payload is parsed beyond the limit.
                ORDER BY created_at OFFSET 0) AS e,
              -- Each LIMIT 1 stops at the first status.
              LATERAL (SELECT FROM unnest(surehook_push_commits(e.payload, 64)) AS c (sha),
                                   LATERAL (SELECT FROM commit_statuses
                                             WHERE repository_id = asked.repository_id AND sha = c.sha LIMIT 1) AS s
                        LIMIT 1) AS reported
        ORDER BY e.created_at
        LIMIT $4) AS found
