-- A subquery with the `parent` and the `range` of each partition of the four tables, except a default partition. Unlike
-- the view outbox_partitions, it works before the first migration, and waits for no lock: the 0 names no relation.
(SELECT i.inhparent AS parent, tstzrange(starts_at::timestamptz, ends_at::timestamptz) AS range
   FROM pg_inherits AS i JOIN pg_class AS c ON c.oid = i.inhrelid,
        pg_get_expr(c.relpartbound, 0) AS bound,
        substring(bound FROM 'FROM \(''([^'']+)''\)') AS starts_at,
        substring(bound FROM 'TO \(''([^'']+)''\)') AS ends_at
  WHERE i.inhparent IN (to_regclass('outbox_events'), to_regclass('outbox_bodies'), to_regclass('outbox_deliveries'),
                        to_regclass('outbox_attempts'))
    AND bound <> 'DEFAULT'
 -- The partitions of an application's tables can have bounds of other types, which must not be converted.
 OFFSET 0)
