-- Lists the event ids of the pushes to a ref that name a commit with a status, oldest first.
--
-- $1  The repository.
-- $2  The time of the first push.
-- $3  The full name of the ref.
-- $4  The most rows to return, or NULL for all.
--
-- {IS_PUSH_TO_REF}  The event is a push to that ref, from that time on.

SELECT e.event_id
  FROM (SELECT event_id, created_at, payload FROM surehook_push_events
         -- Without any status in the repository, no push is read.
         WHERE {IS_PUSH_TO_REF} AND EXISTS (SELECT FROM commit_statuses WHERE repository_id = $1)
         -- OFFSET 0 keeps this a separate, ordered scan, so no payload is parsed beyond the limit.
         ORDER BY created_at OFFSET 0) AS e,
       -- Each LIMIT 1 stops at the first status.
       LATERAL (SELECT FROM unnest(surehook_push_commits(e.payload, 64)) AS c (sha),
                            LATERAL (SELECT FROM commit_statuses WHERE repository_id = $1 AND sha = c.sha LIMIT 1) AS s
                 LIMIT 1) AS reported
 ORDER BY e.created_at
 LIMIT $4
