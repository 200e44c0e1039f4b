-- Seeds a migrated, empty database with about :deliveries deliveries over four weeks. Used by lists.py and by tests.
--
-- 200 repositories of very different activity push to four endpoints each: ci, archive, chat (unordered) and their team's.
-- 1% of deliveries are dead letters and 5% needed a retry. team-1 has been paused for three days. Nothing is due.
-- The rare matches have a fixed size and are the oldest rows: the repository `dormant`, its endpoint `rare`, and the
-- removed endpoint `retired`. The repository `empty` and the endpoint `unused` have no history.
SET work_mem = '256MB';
SET jit = off;
SET timezone = 'UTC';

DO $$
DECLARE
    parent text;
    week timestamptz;
BEGIN
    FOR parent, week IN SELECT t, date_trunc('week', now()) - i * interval '1 week'
                          FROM unnest('{outbox_events,outbox_bodies,outbox_deliveries,outbox_attempts}'::text[]) AS t, generate_series(2, 4) AS i LOOP
        EXECUTE format('CREATE TABLE IF NOT EXISTS %I PARTITION OF %I FOR VALUES FROM (%L) TO (%L) WITH (autovacuum_vacuum_insert_threshold = -1)',
                       parent || to_char(week, '_IYYY"w"IW'), parent, week, week + interval '1 week');
    END LOOP;
END $$;

INSERT INTO endpoints (endpoint_id, name, url, secret, ordered, state, aggregate_group, aggregate_id)
SELECT md5(name)::uuid, name, 'subscriber:' || name, 'secret', name <> 'chat',
       CASE name WHEN 'team-1' THEN 'paused' WHEN 'retired' THEN 'removed' ELSE 'active' END,
       CASE WHEN name LIKE 'team-%' THEN name END,
       CASE WHEN name IN ('rare', 'retired') THEN md5('dormant') WHEN name = 'unused' THEN md5('empty') END::uuid
  FROM unnest('{ci,archive,chat,rare,retired,unused}' || ARRAY(SELECT 'team-' || generate_series(0, 9))) AS name;

CREATE TEMPORARY TABLE seed_events AS
SELECT n, md5('event ' || n)::uuid AS event_id, repository, md5(repository)::uuid::text AS aggregate_id,
       row_number() OVER (PARTITION BY repository ORDER BY n) AS sequence,
       -- Some pushes update two refs, whose events share a timestamp.
       now() - interval '1 minute' - interval '27 days' * (1 - (n - (n % 8 = 0)::integer) / (:deliveries / 4.0)) AS at,
       CASE WHEN n = 7 THEN 'refs/tags/v0.1' WHEN n <= 60 OR n % 2 = 0 THEN 'refs/heads/main' ELSE 'refs/heads/topic-' || n / 40 END AS ref,
       md5('commit ' || n) || '00000000' AS commit
  FROM generate_series(1, :deliveries / 4) AS n,
       floor(200 * ((hashint4(n) & 65535) / 65536.0::float8) ^ 3) AS r,
       concat(CASE WHEN n <= 60 THEN 'dormant' ELSE format('team-%s/app-%s', r::integer % 10, r) END) AS repository
 ORDER BY n;

INSERT INTO storages (storage_id, node, root) VALUES (md5('seed')::uuid, 'seed', '/seed');
INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, last_sequence, sequence_epoch)
SELECT md5(name)::uuid, name, md5('seed')::uuid, convert_to(name || '.git', 'UTF8'), 'hosted', 'active', events, md5('seed')::uuid
  FROM (SELECT repository, count(*) FROM seed_events GROUP BY 1 UNION ALL SELECT 'empty', 0) AS r (name, events);

INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, created_at, payload)
SELECT event_id, 'RepositoryPushed', aggregate_id, repository, aggregate_id, at, convert_to(format(
           '{"event_type":"RepositoryPushed","event_id":"%s","sequence":%s,"sequence_epoch":"%s","repository":{"id":"%s","name":"%s"},'
           '"ref":"%s","before":"%s","after":"%s","created":false,"deleted":false,"total_commits":1,"commits":[%9$s],"head_commit":%9$s}',
           event_id, sequence, md5('seed')::uuid, aggregate_id, repository, ref, md5('commit ' || n - 1) || '00000000', commit,
           format('{"id":"%s","message":"Change %s\n\n%s","author":{"name":"Bench","email":"bench@example.com"},"modified":["src/main.rs"]}',
                  commit, n, repeat('Details. ', 20))), 'UTF8')
  FROM seed_events;

CREATE TEMPORARY TABLE seed_deliveries AS
SELECT n, event_id, aggregate_id, at, endpoint, md5(endpoint || n)::uuid AS delivery_id, dice,
       CASE WHEN endpoint = 'chat' THEN n ELSE :deliveries + r.number * 4 + slot END AS lane_id,
       CASE WHEN endpoint = 'chat' THEN 1 ELSE sequence END AS seq,
       CASE WHEN endpoint = 'retired' AND n > 5 THEN 'cancelled'
            WHEN endpoint = 'rare' AND n % 10 = 0 THEN 'failed'
            WHEN endpoint = 'rare' AND n % 10 = 1 THEN 'skipped'
            WHEN endpoint = 'team-1' AND at > now() - interval '3 days' THEN 'pending'
            WHEN endpoint IN ('ci', 'chat') AND dice % 50 = 0 THEN 'failed'
            ELSE 'published' END AS status
  FROM seed_events JOIN repositories AS r ON r.name = repository,
       unnest(CASE WHEN n <= 60 THEN '{rare,retired}' ELSE ARRAY['ci', 'archive', 'chat', split_part(repository, '/', 1)] END)
           WITH ORDINALITY AS e (endpoint, slot),
       LATERAL (SELECT hashtext(endpoint || n) & 1048575 AS dice) AS d
 ORDER BY n;

INSERT INTO outbox_lanes (lane_id, endpoint_id, ordering_key, last_seq, done_seq, ready_at) OVERRIDING SYSTEM VALUE
SELECT lane_id, md5(endpoint)::uuid, CASE WHEN endpoint = 'chat' THEN event_id::text ELSE aggregate_id END,
       count(*), count(*) FILTER (WHERE status <> 'pending'), min(at) FILTER (WHERE status = 'pending')
  FROM seed_deliveries GROUP BY 1, endpoint, 3 ORDER BY 1;
INSERT INTO outbox_lane_keys SELECT endpoint_id, ordering_key, lane_id FROM outbox_lanes;
SELECT setval('outbox_lanes_lane_id_seq', max(lane_id)) FROM outbox_lanes;

INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, created_at)
SELECT lane_id, seq, delivery_id, event_id, at, 'RepositoryPushed', aggregate_id, at FROM seed_deliveries;

INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, error, started_at, duration_ms, created_at)
SELECT lane_id, seq, attempt, delivery_id, CASE WHEN ok THEN 'success' WHEN status = 'skipped' THEN 'not_sent' ELSE 'strike' END,
       CASE WHEN attempt = attempts THEN status END, CASE WHEN ok THEN 200 ELSE 500 END, CASE WHEN NOT ok THEN 'HTTP 500' END,
       at, 20 + 5000 / (1 + dice % 199), at + attempt * interval '1 second'
  FROM seed_deliveries,
       LATERAL (SELECT CASE WHEN status = 'failed' THEN 5 WHEN status = 'published' AND dice % 20 = 1 THEN 2 ELSE 1 END AS attempts) AS a,
       generate_series(1, attempts) AS attempt,
       LATERAL (SELECT status = 'published' AND attempt = attempts AS ok) AS o
 WHERE status NOT IN ('pending', 'cancelled');

INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id, aggregate_name,
                        webhook_name, format, headers, body, reason, attempts, last_status_code, last_error, lane_id, seq,
                        event_created_at, failed_at, updated_at)
SELECT delivery_id, md5(endpoint)::uuid, endpoint, 'subscriber:' || endpoint,
       CASE WHEN endpoint = 'chat' THEN d.event_id::text ELSE d.aggregate_id END, d.event_id, event_type, d.aggregate_id, aggregate_name,
       event_type, 'native', '{}', payload, CASE WHEN code IS NULL THEN 'max_unanswered' ELSE 'max_attempts' END, 5, code,
       coalesce('HTTP ' || code, 'no response within 10 s'), lane_id, seq, at, at + interval '5 seconds', at + interval '5 seconds'
  FROM seed_deliveries AS d JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at = at,
       LATERAL (SELECT CASE WHEN endpoint = 'rare' THEN 404 ELSE (ARRAY[500, 401, NULL])[1 + dice % 3] END AS code) AS c
 WHERE status = 'failed' ORDER BY n;

DROP TABLE seed_events, seed_deliveries;
RESET ALL;
