-- Erases the next page of a removed endpoint's dead letters, oldest first.
--
-- $1  The endpoint.
-- $2  The URL that replaces the real one.
-- $3  The result of the previous page, or NULL. It is inclusive, because erased letters no longer match.
--
-- {ERASED_LETTER}  The assignments that erase the body, headers and error.
-- {PAGE_ROWS}      The most letters.
--
-- Returns the failure time of the last erased letter, or NULL if none was left.
WITH erased AS (
    UPDATE outbox_dlq SET url = $2, {ERASED_LETTER}
     -- ANY (ARRAY(...)) chooses the page first, and then finds its rows by primary key.
     WHERE delivery_id = ANY (ARRAY(
               SELECT delivery_id FROM outbox_dlq
                WHERE endpoint_id = $1 AND (url <> $2 OR NOT is_erased)
                  AND failed_at >= coalesce($3::timestamptz, '-infinity')
                ORDER BY failed_at LIMIT {PAGE_ROWS}))
    RETURNING failed_at
)
SELECT max(failed_at) FROM erased
