-- Describes up to five transactions for whose row locks surehook is waiting, one sentence a row. It finds only the
-- waits without a limit, because a capture gives up after 10 s.

SELECT DISTINCT concat(CASE WHEN h.pid IS NULL THEN 'a prepared transaction' ELSE 'database process ' || h.pid END,
                       ' (' || nullif(left(holder.application_name, 40), '') || ')',
                       ' has locked rows that surehook is waiting for')
  FROM pg_stat_activity AS waiter
  JOIN pg_locks AS w ON w.pid = waiter.pid AND NOT w.granted AND w.waitstart < now() - interval '15 seconds'
  -- A wait for a row appears as a wait for the id of the transaction that has locked it.
  JOIN pg_locks AS h ON h.transactionid = w.transactionid AND h.granted
  LEFT JOIN pg_stat_activity AS holder ON holder.pid = h.pid
 WHERE waiter.datname = current_database() AND waiter.usename = session_user AND waiter.application_name = 'surehook'
 LIMIT 5
