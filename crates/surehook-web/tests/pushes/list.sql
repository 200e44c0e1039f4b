-- Adds the changes :first to :last, which get older with their number, from a real push to `busy` and its endpoint `ci`.
--
-- Every fifth is a pull request. Every third has failed, 98 is missing, and the others have passed. 99 and 100
-- are the only ones of `dormant`. Each also adds status webhooks and application events that are newer than any change.
CREATE TEMPORARY TABLE changes AS
SELECT n, md5('event ' || n)::uuid AS event_id, repository_id, name, n % 5 = 0 AS is_pull_request,
       md5('commit ' || n) || '00000000' AS sha, CASE WHEN n % 5 = 0 THEN 0 ELSE 10000 - n END AS sequence,
       CASE WHEN n % 5 = 0 THEN 'refs/pull/' || n || '/head' WHEN n = 98 THEN 'refs/heads/lost' ELSE 'refs/heads/main' END AS ref,
       -- Three changes share each time.
       now() - least(n / 3 + 1, 40) * interval '1 hour' - n / 3 * interval '1 second' AS at
  FROM generate_series(:first, :last) AS n
  JOIN repositories ON name = CASE WHEN n IN (99, 100) THEN 'dormant' ELSE 'busy' END;

INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, created_at, payload)
SELECT event_id, CASE WHEN is_pull_request THEN 'surehook.relay.gitea.pull_request' ELSE 'RepositoryPushed' END,
       repository_id::text, name, repository_id::text, at,
       convert_to(CASE WHEN is_pull_request THEN jsonb_build_object('pull_request', jsonb_build_object('title', 'Change ' || n))
                       ELSE push || jsonb_build_object(
                           'sequence', sequence, 'ref', ref, 'after', sha, 'head_commit', head, 'commits', jsonb_build_array(head),
                           'repository', (push -> 'repository') || jsonb_build_object('id', repository_id)) END::text, 'UTF8')
  FROM changes, template,
       LATERAL (SELECT (push -> 'head_commit') || jsonb_build_object('id', sha, 'message', 'Change ' || n) AS head) AS h
UNION ALL
SELECT gen_random_uuid(), other.event_type, other.id, other.name, other.id, now() - n * interval '1 millisecond', '{}'
  FROM changes,
       (SELECT 'surehook.relay.gitea.status', repository_id::text, name FROM repositories
        UNION ALL SELECT 'order.paid', 'order', 'order') AS other (event_type, id, name);

INSERT INTO pull_request_changes (event_id, repository_id, ref, change, head_sha, branch, is_from_fork, updated_at, created_at)
SELECT event_id, repository_id, ref, 'updated', sha, 'topic', false, at, at FROM changes WHERE is_pull_request;

UPDATE outbox_lanes SET last_seq = 10000, done_seq = 10000, ready_at = NULL;
INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, created_at)
SELECT lane_id, 10000 - n, event_id, event_id, at, 'push', repository_id, at FROM changes, outbox_lanes;
INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, started_at, duration_ms, created_at)
SELECT lane_id, 10000 - n, 1, event_id, 'success', 'published', 200, at, 1, at FROM changes, outbox_lanes;

INSERT INTO expected_builds (endpoint_id, event_id, delivery_id, repository_id, ref, after_sha, commit_sha, sequence,
                             pushed_at, delivered_at, state, started_at, survey_due_at)
SELECT endpoint_id, event_id, event_id, repository_id, convert_to(ref, 'UTF8'), sha, sha, sequence, at, at,
       CASE WHEN n = 98 THEN 'missing' ELSE 'finished' END, CASE WHEN n <> 98 THEN at - interval '1 second' END, NULL
  FROM changes, outbox_lanes;
INSERT INTO commit_statuses (repository_id, sha, state, context, creator, created_at)
SELECT repository_id, sha, CASE WHEN n % 3 = 0 THEN 'failure' ELSE 'success' END, 'ci/test', 'ci', at + interval '1 second'
  FROM changes WHERE n <> 98;

DROP TABLE changes;
ANALYZE outbox_events, outbox_deliveries, outbox_attempts, expected_builds, commit_statuses, pull_request_changes;
SELECT pg_stat_force_next_flush();
