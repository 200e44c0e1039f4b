-- Lists the deletions of several refs, and the ends of their repositories.
--
-- $1 to $3  The refs, each with the time of its first push.
--
-- {ASKED}                 Those refs, numbered by `nth`.
-- {IS_PUSH_TO_ASKED_REF}  The event is a push to that ref, from that time on.
-- {IS_UNFOLLOWED}         surehook has stopped following the remote `m` for good.

SELECT asked.nth, ending.created_at, ending.padded_sequence, ending.is_unfollowed
  FROM {ASKED},
       LATERAL (
       -- In a JSON string the quotes would be escaped, so the text can only be the field.
       SELECT created_at, padded_sequence, false AS is_unfollowed FROM surehook_push_events
        WHERE {IS_PUSH_TO_ASKED_REF} AND position('"deleted":true'::bytea IN payload) > 0
       UNION ALL
       -- The ref's cursor also shows a deletion whose event was skipped or has expired.
       SELECT NULL, NULL, false FROM repository_refs
        WHERE repository_id = asked.repository_id AND ref = asked.ref AND encode(value, 'hex') !~ '[^0]' AND seq > 0
       UNION ALL
       SELECT NULL, NULL, true FROM remotes AS m WHERE m.repository_id = asked.repository_id AND {IS_UNFOLLOWED}
       -- OFFSET 0 keeps these lookups for each ref.
       OFFSET 0) AS ending
