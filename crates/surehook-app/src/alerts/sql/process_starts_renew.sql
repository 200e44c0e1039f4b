-- Records that a process is running, deletes the rows that are 20 minutes old, and reads the crashes since then.
--
-- $1  The process.
-- $2  Its host.
-- $3  The seconds without a renewal after which a process has ended.
--
-- Returns the number of restarts with the host and age of the latest crash, or no row if there was no crash.

WITH renewed AS (
    INSERT INTO process_starts (process_id, node) VALUES ($1, $2)
        ON CONFLICT (process_id) DO UPDATE SET seen_at = now()
), expired AS (
    DELETE FROM process_starts WHERE process_id = ANY (ARRAY(
        SELECT process_id FROM process_starts
         WHERE process_id <> $1 AND seen_at < now() - interval '20 minutes' FOR UPDATE SKIP LOCKED))
), ended AS (
    SELECT node, seen_at,
           (SELECT min(later.started_at) FROM process_starts AS later WHERE later.started_at > p.seen_at) AS replaced_at
      FROM process_starts AS p
     WHERE process_id <> $1 AND seen_at BETWEEN now() - interval '20 minutes' AND now() - make_interval(secs => $3)
)
-- Processes that ended together were followed by the same start, and count once.
SELECT (SELECT count(DISTINCT replaced_at) FROM ended) AS restarts, node,
       extract(epoch FROM now() - seen_at)::float8 AS quiet_s
  FROM ended ORDER BY seen_at DESC LIMIT 1
