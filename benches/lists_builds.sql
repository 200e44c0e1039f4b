-- Adds :builds builds of the last 30 days to the data of lists.sql. Used by lists.py and by a test.
--
-- The endpoint `builds` only alerts, and watches 1,000 repositories of very different activity. 0.5% of the builds were
-- late, 0.5% were dismissed without a build, and 0.5% were rescued. The builds have no events.
SET work_mem = '256MB';
-- Running the triggers for each row would take minutes, so their counts are added at the end.
SET session_replication_role = replica;

INSERT INTO endpoints (endpoint_id, name, url, secret, aggregate_group, send, expect_status)
VALUES (md5('builds')::uuid, 'builds', '', 'secret', 'org', 'never', '*');

INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, sequence_epoch)
SELECT md5(name)::uuid, name, md5('seed')::uuid, convert_to(name || '.git', 'UTF8'), 'hosted', 'active', md5('seed')::uuid
  FROM generate_series(0, 999) AS r, concat('org/service-', r) AS name;

INSERT INTO expected_builds (endpoint_id, event_id, delivery_id, repository_id, ref, after_sha, commit_sha, decided_by, sequence,
                             pushed_at, delivered_at, counted_from, started_at, progressed_at, state, was_missed, is_sent,
                             rescued_at, survey_due_at)
SELECT md5('builds')::uuid, id, id, md5('org/service-' || r)::uuid, 'refs/heads/main', commit, commit,
       CASE WHEN fate <> 'dismissed' THEN commit END, n, at, at, at, started_at, started_at,
       CASE fate WHEN 'dismissed' THEN fate ELSE 'finished' END, fate IN ('late', 'dismissed'), fate = 'rescued',
       CASE fate WHEN 'rescued' THEN at END, NULL
  FROM generate_series(1, :builds) AS n,
       floor(1000 * ((hashint4(n) & 65535) / 65536.0::float8) ^ 3) AS r,
       LATERAL (SELECT md5('build ' || n)::uuid AS id, md5('built ' || n) || '00000000' AS commit,
                       now() - interval '1 hour' - interval '29 days 22 hours' * (1 - n::float8 / :builds) AS at,
                       coalesce(('{late,dismissed,rescued}'::text[])[1 + (hashint4(-n) & 1048575) % 200], 'built') AS fate) AS b,
       LATERAL (SELECT CASE WHEN fate <> 'dismissed' THEN at + interval '20 seconds' END AS started_at) AS s;

INSERT INTO seen_build_counts (day, endpoint_id, repository_id, builds)
SELECT (delivered_at AT TIME ZONE 'UTC')::date, endpoint_id, repository_id, count(*) FROM expected_builds
 WHERE started_at IS NOT NULL GROUP BY 1, 2, 3;

RESET ALL;
