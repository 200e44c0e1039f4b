-- Takes one read from a connection's budget and records its start, unless a read of the commit has just started.
--
-- $1, $2  The repository and the commit.
-- $3      The connection.
-- $4      The least seconds between two reads of the commit.
-- $5      The reads by which it may overdraw the budget.
--
-- {READ_COST_S}      The connection earns one read in this time.
-- {SAVED_READS_MAX}  The unused reads that it can save up.
--
-- Returns one row. `started_at` is NULL if the read is too soon or the budget is spent.

WITH recent AS (
    SELECT FROM status_reads WHERE repository_id = $1 AND sha = $2 AND started_at > now() - make_interval(secs => $4)
), paid AS (
    -- Each read moves `spent_until` forward by its cost. The budget is spent while that time is too far ahead.
    INSERT INTO status_read_budgets AS f (connection_id, spent_until)
    SELECT connection_id, now() + interval '{READ_COST_S} seconds' FROM forges
     WHERE connection_id = $3 AND NOT EXISTS (SELECT FROM recent)
        ON CONFLICT (connection_id) DO UPDATE
       SET spent_until = greatest(f.spent_until, now()) + interval '{READ_COST_S} seconds'
     WHERE f.spent_until < now() + ({SAVED_READS_MAX} + $5::float8) * interval '{READ_COST_S} seconds'
    RETURNING connection_id
), started AS (
    INSERT INTO status_reads (repository_id, sha, started_at) SELECT $1, $2, now() FROM paid
        ON CONFLICT (repository_id, sha) DO UPDATE SET started_at = now(), changed_at = now()
    RETURNING started_at
)
SELECT (SELECT started_at FROM started), EXISTS (SELECT FROM recent) AS is_too_soon
