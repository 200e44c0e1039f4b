-- Returns the facts of a `SharedPush` for each of several pushes: who expects its build, and how its ref is usually built.
--
-- $1, $2, $3  The repository, time and ref of each push.
-- $4          Its event.
-- $5          The previous head of the ref, or NULL.
-- $6, $7      The kind and family of the ref, as in `build_precedents`.
--
-- {HISTORY_MAX}           The most earlier builds to consider.
-- {IS_PUSH_TO_ASKED_REF}  The event is a push to that ref, from that time on. See events.rs.

SELECT asked.nth, found.expected_by, found.replaced_at, found.contexts, found.constant_contexts,
       found.precedent_contexts, found.built_alone_by
  FROM unnest($1::uuid[], $2::timestamptz[], $3::bytea[], $4::uuid[], $5::text[], $6::text[], $7::text[])
       WITH ORDINALITY AS asked (repository_id, since, ref, event_id, previous_head, kind, family, nth),
       LATERAL (
WITH history AS MATERIALIZED (
    -- The ref's earlier builds that their own commit has finished. The condition on `started_at` selects the index
    -- `expected_builds_started`.
    SELECT endpoint_id, commit_sha FROM expected_builds
     WHERE repository_id = asked.repository_id AND started_at IS NOT NULL AND state = 'finished' AND ref = asked.ref
       AND decided_by = commit_sha AND pushed_at < asked.since
     ORDER BY pushed_at DESC LIMIT {HISTORY_MAX}
), passed AS MATERIALIZED (
    -- The contexts of each of those commits without a failure. The previous head replaces an empty history.
    SELECT s.contexts
      FROM (SELECT commit_sha FROM history UNION SELECT asked.previous_head WHERE NOT EXISTS (SELECT FROM history)) AS h,
           LATERAL (SELECT array_agg(DISTINCT context) AS contexts FROM commit_statuses
                     WHERE repository_id = asked.repository_id AND sha = h.commit_sha
                    HAVING bool_and(state IN ('pending', 'success'))) AS s
)
SELECT ARRAY(SELECT endpoint_id FROM expected_builds
              WHERE event_id = asked.event_id AND state <> 'dismissed' AND coalesce(decided_by = commit_sha, true)) AS expected_by,
       (SELECT min(created_at) FROM surehook_push_events WHERE {IS_PUSH_TO_ASKED_REF}
           AND created_at > asked.since) AS replaced_at,
       -- The contexts of the earlier builds whose commits had no built tag. `0` is the character after `/`.
       ARRAY(SELECT DISTINCT s.context FROM history AS h
               JOIN commit_statuses AS s ON s.repository_id = asked.repository_id AND s.sha = h.commit_sha
              WHERE NOT EXISTS (SELECT FROM expected_builds AS o
                                 WHERE o.state = 'finished' AND o.commit_sha = h.commit_sha AND o.ref <> asked.ref
                                   AND o.ref BETWEEN 'refs/tags/' AND 'refs/tags0')) AS contexts,
       -- The contexts that every commit in `passed` has.
       ARRAY(SELECT context FROM passed, unnest(passed.contexts) AS context
              GROUP BY context HAVING count(*) = (SELECT count(*) FROM passed)) AS constant_contexts,
       -- The contexts of the ref's precedents, unless a build in its history has passed.
       ARRAY(SELECT context FROM build_precedents
              WHERE repository_id = asked.repository_id AND kind = asked.kind AND family = asked.family
                AND NOT (EXISTS (SELECT FROM history) AND EXISTS (SELECT FROM passed))) AS precedent_contexts,
       -- The endpoints that have built the ref at a commit for which no push to another ref has a finished build. Pull
       -- requests have the sequence 0, and do not count.
       ARRAY(SELECT DISTINCT h.endpoint_id FROM history AS h
              WHERE NOT EXISTS (SELECT FROM expected_builds AS o
                                 WHERE o.state = 'finished' AND o.commit_sha = h.commit_sha AND o.ref <> asked.ref
                                   AND o.endpoint_id = h.endpoint_id AND o.sequence > 0)) AS built_alone_by
) AS found
