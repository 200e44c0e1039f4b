-- Lists a page of builds, most recently delivered first. It is planned for each call, which drops the conditions whose
-- parameters are NULL.
--
-- $1          The endpoints that have a deadline.
-- $2          The earliest delivery time, or NULL.
-- $3, $4, $5  The delivery time, event and endpoint of the previous page's last build, or NULL.
-- $6          The size of the page.
-- $7, $8, $9  One endpoint, one repository and one full ref name. Each can be NULL.
-- $10         The events, or NULL.
--
-- {BUILD_COLUMNS}  The stored columns of an `ExpectedBuild`. See expected.rs.
-- {IS_IN_SUBSET}   The condition of a `BuildSubset`.

SELECT {BUILD_COLUMNS},
       (SELECT name FROM repositories AS r WHERE r.repository_id = b.repository_id) AS repository,
       EXISTS (SELECT FROM remotes AS m
                WHERE m.repository_id = b.repository_id AND m.connection_id IS NOT NULL) AS is_on_forge
  FROM expected_builds AS b
 -- IS TRUE keeps the list of endpoints from becoming an index condition. The condition on `after_sha` is always true,
 -- and makes the partial indexes `expected_builds_listed_*` usable, which are in the order of the list.
 WHERE (endpoint_id = ANY ($1)) IS TRUE AND after_sha <> '' AND {IS_IN_SUBSET}
   AND ($2::timestamptz IS NULL OR delivered_at >= $2)
   AND ($3::timestamptz IS NULL OR delivered_at <= $3 AND (delivered_at, event_id, endpoint_id) < ($3, $4, $5))
   AND ($7::uuid IS NULL OR endpoint_id = $7)
   AND ($8::uuid IS NULL OR repository_id = $8)
   -- This is the expression of the index `expected_builds_listed_by_ref`.
   AND ($9::bytea IS NULL OR substr(ref, 1, 500) = substr($9, 1, 500))
   AND ($10::uuid[] IS NULL OR event_id = ANY ($10))
 ORDER BY delivered_at DESC, event_id DESC, endpoint_id DESC
 LIMIT $6
