-- Whether an entry of the list of pushes follows the previous page, and belongs to one of the wanted repositories. It
-- needs the unqualified columns `created_at`, `padded_sequence`, `event_id` and `aggregate_id` (the repository's id as
-- text).
--
-- $2, $3, $4  The time, padded sequence and event id of the previous page's last entry. NULL for the first page.
-- $5          The ids of the repositories, or NULL for all.

-- The next condition implies this one. But only this one can bound an index scan by time, and skip the newer
-- partitions of the events' table.
created_at <= coalesce($2::timestamptz, 'infinity')
-- The list descends, so the next page has smaller keys. For the first page the comparison is NULL, which passes.
AND ((created_at, coalesce(padded_sequence, ''), event_id) < ($2, $3::text, $4::uuid)) IS NOT FALSE
AND ($5::text[] IS NULL OR aggregate_id = ANY ($5))
