-- A query for a superset of the newest rows of several streams, including ties, in no particular order. A stream is a
-- range of an index, such as the events of one aggregate. A small sample of each bounds the page, so that most streams
-- are not read again.
--
-- $1  The size of the page.
--
-- {STREAMS}         A query with one row for each stream.
-- {STREAM_COLUMNS}  Its columns, each as `(s).name`.
-- {ROWS}            A query for the rows of stream `s` from the time `low.at`, newest first. They have `created_at`.
-- {ROW_COLUMNS}     Its columns, each as `r.name`. These are returned.
WITH streams AS MATERIALIZED ({STREAMS}), sample AS MATERIALIZED (
    -- Step 1: read about two pages, divided among the streams, and at least one row of each. The column `s` holds the
    -- stream's whole row.
    SELECT s, r.created_at FROM streams AS s, (SELECT '-infinity'::timestamptz AS at) AS low,
           LATERAL ({ROWS}
                    LIMIT (SELECT least($1::bigint, 1 + 2 * $1::bigint / greatest(count(*), 1)) FROM streams)) AS r
), low AS MATERIALIZED (
    -- Step 2: no row of the page is older than row number $1 of the sample. MATERIALIZED computes that time once.
    SELECT coalesce((SELECT created_at FROM sample ORDER BY 1 DESC OFFSET $1 - 1 LIMIT 1), '-infinity') AS at
)
-- Step 3: read up to a page from each stream that has a row from that time on.
SELECT {ROW_COLUMNS}
  FROM low, (SELECT DISTINCT {STREAM_COLUMNS} FROM sample, low WHERE created_at >= low.at) AS s,
       LATERAL ({ROWS} FETCH FIRST ($1) ROWS WITH TIES) AS r
