-- Returns one row with the facts of a `SharedPush`: who expects a build of a push, and how its ref is usually built.
--
-- $1, $2, $3  The repository, time and ref of the push.
-- $4          Its event.
-- $5          The previous head of the ref, or NULL.
-- $6, $7      The kind and family of the ref, as in `build_precedents`.
--
-- {HISTORY_MAX}     The most earlier builds to consider.
-- {IS_PUSH_TO_REF}  The event is a push to that ref, from that time on. See events.rs.

WITH history AS MATERIALIZED (
    -- The ref's earlier builds that their own commit has finished. The condition on `started_at` selects the index
    -- `expected_builds_started`.
    SELECT endpoint_id, commit_sha FROM expected_builds
     WHERE repository_id = $1::uuid AND started_at IS NOT NULL AND state = 'finished' AND ref = $3::bytea
       AND decided_by = commit_sha AND pushed_at < $2::timestamptz
     ORDER BY pushed_at DESC LIMIT {HISTORY_MAX}
), passed AS MATERIALIZED (
    -- The contexts of each of those commits without a failure. The previous head replaces an empty history.
    SELECT s.contexts
      FROM (SELECT commit_sha FROM history UNION SELECT $5::text WHERE NOT EXISTS (SELECT FROM history)) AS h,
           LATERAL (SELECT array_agg(DISTINCT context) AS contexts FROM commit_statuses
                     WHERE repository_id = $1 AND sha = h.commit_sha
                    HAVING bool_and(state IN ('pending', 'success'))) AS s
)
SELECT ARRAY(SELECT endpoint_id FROM expected_builds
              WHERE event_id = $4 AND state <> 'dismissed' AND coalesce(decided_by = commit_sha, true)) AS expected_by,
       (SELECT min(created_at) FROM surehook_push_events WHERE {IS_PUSH_TO_REF} AND created_at > $2) AS replaced_at,
       -- The contexts of the earlier builds whose commits had no built tag. `0` is the character after `/`.
       ARRAY(SELECT DISTINCT s.context FROM history AS h
               JOIN commit_statuses AS s ON s.repository_id = $1 AND s.sha = h.commit_sha
              WHERE NOT EXISTS (SELECT FROM expected_builds AS o
                                 WHERE o.state = 'finished' AND o.commit_sha = h.commit_sha AND o.ref <> $3::bytea
                                   AND o.ref BETWEEN 'refs/tags/' AND 'refs/tags0')) AS contexts,
       -- The contexts that every commit in `passed` has.
       ARRAY(SELECT context FROM passed, unnest(passed.contexts) AS context
              GROUP BY context HAVING count(*) = (SELECT count(*) FROM passed)) AS constant_contexts,
       -- The contexts of the ref's precedents, unless a build in its history has passed.
       ARRAY(SELECT context FROM build_precedents
              WHERE repository_id = $1 AND kind = $6 AND family = $7
                AND NOT (EXISTS (SELECT FROM history) AND EXISTS (SELECT FROM passed))) AS precedent_contexts,
       -- The endpoints that have built the ref at a commit for which no push to another ref has a finished build. Pull
       -- requests have the sequence 0, and do not count.
       ARRAY(SELECT DISTINCT h.endpoint_id FROM history AS h
              WHERE NOT EXISTS (SELECT FROM expected_builds AS o
                                 WHERE o.state = 'finished' AND o.commit_sha = h.commit_sha AND o.ref <> $3::bytea
                                   AND o.endpoint_id = h.endpoint_id AND o.sequence > 0)) AS built_alone_by
