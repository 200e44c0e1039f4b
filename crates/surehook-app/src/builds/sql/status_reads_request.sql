-- Asks for a read of a commit's statuses from its forge.
--
-- $1, $2  The repository and the commit.
-- $3      NULL, or for a request that is repeated, when the commit was pushed. The wait between those reads is a tenth
--         of the push's age, from 20 seconds to an hour. They stop while other reads need the connection's budget.

INSERT INTO status_reads AS q (repository_id, sha, requested_at)
SELECT $1::uuid, $2::text, clock_timestamp()
 WHERE $3::timestamptz IS NULL
    OR EXISTS (SELECT FROM remotes AS m LEFT JOIN status_read_budgets AS b ON b.connection_id = m.connection_id
                WHERE m.repository_id = $1 AND m.connection_id IS NOT NULL AND m.stopped IS NULL
                  AND (b.spent_until > now() + interval '10 minutes') IS NOT TRUE)
    ON CONFLICT (repository_id, sha) DO UPDATE SET requested_at = excluded.requested_at, changed_at = excluded.changed_at
 WHERE $3 IS NULL
    OR q.changed_at < now() - least(interval '1 hour', greatest(interval '20 seconds', (now() - $3) / 10))
