-- Checks whether any running process has a role that can create and drop partitions.
--
-- $1  Whether the caller's role counts beside those of the workers. It always counts if no worker is running.
--
-- {CAN_MAINTAIN}  Whether the role `w.role` can attach partitions to the table `c`, and create them in its schema.
--
-- Returns no row if one can. Otherwise it returns the `roles`, and the `grant` that they need.
WITH running AS (
    SELECT role FROM outbox_workers WHERE heartbeat_at > now() - interval '15 s'
), roles AS (
    SELECT role FROM running UNION SELECT current_user WHERE $1 OR NOT EXISTS (SELECT FROM running)
)
SELECT string_agg(w.role, ', ' ORDER BY w.role) AS roles,
       -- Roles that already have the rights of the table's owner lack only the right to create tables.
       format('GRANT %s TO %s;',
              CASE WHEN bool_and(pg_has_role(to_regrole(quote_ident(w.role)), c.relowner, 'USAGE'))
                   THEN 'CREATE ON SCHEMA ' || c.relnamespace::regnamespace ELSE c.relowner::regrole::text END,
              string_agg(quote_ident(w.role), ', ' ORDER BY w.role)) AS "grant"
  FROM roles AS w, pg_class AS c
 WHERE c.oid = 'outbox_events'::regclass
   -- A process without a worker records its check of the partitions every minute, if its role suffices.
   AND NOT EXISTS (SELECT FROM outbox_retention WHERE partitions_checked_at > now() - interval '3 minutes')
 GROUP BY c.relowner, c.relnamespace
-- The result is NULL for a role that is not known, which is assumed to suffice.
HAVING bool_and({CAN_MAINTAIN} IS FALSE)
