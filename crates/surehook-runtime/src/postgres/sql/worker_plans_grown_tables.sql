-- Returns the previous and the current list of the tables that were small at their last vacuum and have outgrown that
-- size. A session setting keeps the list between calls. It changes whenever one of the tables grows fourfold.
SELECT coalesce(current_setting('surehook.grown_tables', true), '');
SELECT set_config('surehook.grown_tables', coalesce(string_agg(
           concat_ws(':', oid, relfrozenxid, floor(ln(pages) / ln(4))), ' ' ORDER BY oid), ''), false)
  FROM (SELECT oid, relfrozenxid, relpages, (pg_relation_size(oid) / 8192)::float8 AS pages FROM pg_class
         WHERE relname ~ '^outbox_(lane|deliveries|events|bodies|attempts|staged)' AND relkind = 'r'
           -- A table that was never vacuumed has negative `reltuples`, and is not planned as empty. OFFSET 0 applies
           -- these conditions before any size is measured.
           AND reltuples >= 0 AND relpages < 128 AND pg_table_is_visible(oid) OFFSET 0) AS small
 WHERE pages >= 4 * greatest(relpages, 1)
