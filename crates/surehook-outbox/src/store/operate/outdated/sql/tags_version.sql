-- A query for the `prefix` and `version` of the ref `pushed.ref`. It returns no row unless that is a tag with a version.
--
-- Versions compare as arrays: the numbers, a negative rank, and the number of the prerelease or revision. So no version
-- starts with another one. The prefixes below all start with `refs/tags/`.
--
--   Tag            Prefix      Version
--   v1.2-rc3       v           1, 2, -2, 3
--   v1.2           v           1, 2, -1, 0
--   v1.2-linux     v           1, 2, -1, 0
--   s3/api@1.2.1   s3/api@     1, 2, 1, -1, 0
--   build-2027-14  build-      2027, 14, -1, 0
SELECT left(pushed.ref, -length(found.tail)) AS prefix,
       regexp_split_to_array(split.numbers, '[^0-9]')::numeric[]
           || ARRAY[CASE WHEN stage.word IN ('dev', 'snapshot', 'nightly', 'canary', 'next') THEN -5
                         WHEN stage.word IN ('a', 'alpha') THEN -4
                         WHEN stage.word IN ('b', 'beta') THEN -3
                         WHEN stage.word IN ('pre', 'preview', 'rc') THEN -2
                         ELSE -1 END,
                    -- A number after an unknown word, as in `-arm64`, orders nothing.
                    CASE WHEN stage.word IS NOT NULL OR stage.suffix ~ '^[-+_][0-9]+$'
                         THEN coalesce(substring(stage.suffix FROM '[0-9]+')::numeric, 0) ELSE 0 END] AS version
  -- The version starts at the first dotted number after the last `/` or `@`. Without one, it is the numbers at the end.
  -- Each OFFSET 0 evaluates a pattern once. The index of refs cuts a name at 500 characters.
  FROM (SELECT coalesce(substring(pushed.ref FROM '[0-9]+(?:[.][0-9]+)+[^/@]*$'),
                        substring(pushed.ref FROM '[0-9]+(?:[-_][0-9]+)*$')) AS tail
         WHERE starts_with(pushed.ref, 'refs/tags/') AND length(pushed.ref) < 500
        OFFSET 0) AS found
 CROSS JOIN LATERAL (SELECT substring(found.tail FROM '^(?:[0-9]+(?:[.][0-9]+)+|[0-9_-]+$)') AS numbers OFFSET 0) AS split
 CROSS JOIN LATERAL (
       SELECT suffix,
              substring(suffix FROM '^[-._]?(dev|snapshot|nightly|canary|next|a|alpha|b|beta|pre|preview|rc)(?![a-z])') AS word
         FROM lower(substr(found.tail, length(split.numbers) + 1)) AS suffix
       OFFSET 0) AS stage
 WHERE found.tail IS NOT NULL
