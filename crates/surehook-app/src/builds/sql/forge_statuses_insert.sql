-- Stores the statuses from a forge that are new. None gets a time in the future. The caller must hold the repository's
-- advisory lock, because no constraint prevents duplicates.
--
-- $1         The repository.
-- $2 to $10  Parallel arrays with the columns of `n`. `forge_key` is the id in the forge, a space, and whatever changes
--            with the state.

INSERT INTO commit_statuses (repository_id, sha, state, context, description, target_url, creator, forge_key,
                             created_at, is_skipped)
SELECT $1::uuid, sha, state, context, description, target_url, creator, forge_key, least(created_at, clock_timestamp()),
       is_skipped
  FROM unnest($2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::timestamptz[],
              $10::boolean[]) WITH ORDINALITY
       AS n (sha, state, context, description, target_url, creator, forge_key, created_at, is_skipped, rank)
 WHERE NOT EXISTS (SELECT FROM commit_statuses AS s
                    WHERE s.repository_id = $1 AND s.sha = n.sha AND s.context = n.context
                      AND (s.forge_key = n.forge_key
                           -- A pending run is not new if a concurrent read has already stored its result.
                           OR n.state = 'pending' AND s.state <> 'pending' AND s.created_at >= n.created_at
                              AND split_part(s.forge_key, ' ', 1) = split_part(n.forge_key, ' ', 1))
                   -- OFFSET 0 looks up each commit. A join could read all statuses of the repository.
                   OFFSET 0)
 -- The statuses get their ids in the order of the arrays.
 ORDER BY rank
