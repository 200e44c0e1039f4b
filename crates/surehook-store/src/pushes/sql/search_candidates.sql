-- The keys of the pushes `e` that meet every condition of a search except the ref. It ends in its WHERE clause, to
-- which each search adds the ref and the conditions of its index. A parameter that is NULL matches every push.
--
-- $1      The size of the page. The search applies it.
-- $2, $3  The time and id of the previous page's last event.
-- $4      The earliest time.
-- $5      The ids of the repositories.
-- $6      The leading digits of a commit that the push names.
-- $7      A branch, a tag or a full ref name. The search applies it.
-- $8, $9  The first and last sequence number, padded to 19 digits.
--
-- {IN_RANGE}  Applies $2 to $4 (the outbox's history/events.rs).

SELECT e.created_at, e.position_in_call, e.event_id FROM surehook_push_events AS e
 WHERE {IN_RANGE} AND ($5::text[] IS NULL OR e.aggregate_id = ANY ($5))
   AND ($6::text IS NULL OR $6 = ANY (surehook_push_commits(e.payload, length($6))))
   AND ($8::text IS NULL OR e.padded_sequence BETWEEN $8 AND $9)
