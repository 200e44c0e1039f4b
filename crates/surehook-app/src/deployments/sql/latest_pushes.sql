-- Lists the events of each ref's latest pushes, newest first. It returns one row for each ref, in their order.
--
-- {ASKED}                 The refs, from the arrays $1 to $3. See builds/sql/events.rs.
-- {IS_PUSH_TO_ASKED_REF}  The event is a push to one of them.
-- {PUSHES_MAX}            The most events for each.

SELECT ARRAY(SELECT event_id
               FROM (SELECT event_id, padded_sequence FROM surehook_push_events WHERE {IS_PUSH_TO_ASKED_REF}
                      ORDER BY created_at DESC FETCH FIRST {PUSHES_MAX} ROWS WITH TIES) AS latest
              -- Times can be equal, or go back with the clock, so the numbers decide the order.
              ORDER BY padded_sequence DESC LIMIT {PUSHES_MAX})
  FROM {ASKED}
 ORDER BY asked.nth
