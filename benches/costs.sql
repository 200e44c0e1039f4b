-- Adds :events recent events to the data of lists.sql. Used by costs.py.
--
-- :shape is 0 for pushes to one busy branch, 1 for pushes to many branches, and 2 for the events of many customers, each
-- with its own endpoint. They have all been delivered, unless :is_outage is 1. The older half of each lane are then dead
-- letters, and the others are pending behind a failure.
SELECT setseed(1.0 / (1 + :seed));

INSERT INTO endpoints (name, url, secret, owner, aggregate_group)
SELECT name, 'subscriber:' || name, 'secret', name, name
  FROM generate_series(0, :events / 10) AS n, concat('customer-', n) AS name WHERE :shape = 2;

CREATE TEMPORARY TABLE first_event AS SELECT clock_timestamp() AS at;

SELECT outbox_enqueue('order.paid', format('customer-%s/shop', floor(random() * :events / 10)), '{}')
  FROM generate_series(1, :events) WHERE :shape = 2;

SELECT outbox_enqueue('RepositoryPushed', repository_id::text, convert_to(format(
           '{"event_type":"RepositoryPushed","event_id":"%s","sequence":%s,"sequence_epoch":"%s","repository":{"id":"%s","name":"%s"},'
           '"ref":"%s","before":"%s","after":"%s","created":false,"deleted":false,"total_commits":0,"commits":[],"head_commit":null}',
           md5('recent ' || n)::uuid, last_sequence + n, sequence_epoch, repository_id, name,
           CASE :shape WHEN 0 THEN 'refs/heads/main' ELSE 'refs/heads/recent-' || floor(random() * :events) END,
           md5('recent ' || n - 1) || '00000000', md5('recent ' || n) || '00000000'), 'UTF8'), md5('recent ' || n)::uuid)
  FROM repositories, generate_series(1, :events) AS n WHERE name = 'team-0/app-0' AND :shape < 2 ORDER BY n;

ANALYZE outbox_events, outbox_deliveries, outbox_lanes;

CREATE TEMPORARY TABLE ended AS
SELECT l.lane_id, l.endpoint_id, l.ordering_key, d.seq, d.delivery_id, d.event_id, d.event_created_at
  FROM outbox_lanes AS l JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id AND d.seq > l.done_seq
 WHERE d.created_at >= (SELECT at FROM first_event)
   AND (:is_outage = 0 OR 2 * d.seq <= l.done_seq + l.last_seq);

INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, started_at, duration_ms, created_at)
SELECT lane_id, seq, 1, delivery_id, (ARRAY['success', 'strike'])[1 + :is_outage], (ARRAY['published', 'failed'])[1 + :is_outage],
       200 + 300 * :is_outage, now(), 20, clock_timestamp()
  FROM ended;

INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id, aggregate_name,
                        webhook_name, format, headers, body, reason, attempts, last_status_code, last_error, lane_id, seq,
                        event_created_at, failed_at, updated_at)
SELECT delivery_id, p.endpoint_id, p.name, p.url, d.ordering_key, d.event_id, event_type, e.aggregate_id, aggregate_name,
       event_type, 'native', '{}', payload, 'max_attempts', 1, 500, 'HTTP 500', lane_id, seq, e.created_at, now(), now()
  FROM ended AS d JOIN outbox_events AS e ON e.event_id = d.event_id AND e.created_at = d.event_created_at
  JOIN endpoints AS p ON p.endpoint_id = d.endpoint_id
 WHERE :is_outage = 1;

UPDATE outbox_lanes AS l SET done_seq = e.seq, ready_at = CASE WHEN e.seq < l.last_seq THEN l.ready_at END
  FROM (SELECT lane_id, max(seq) AS seq FROM ended GROUP BY 1) AS e WHERE l.lane_id = e.lane_id;

UPDATE outbox_lanes SET ready_at = now() + interval '1 day', attempts = 1, first_tried_at = now(), last_error = 'HTTP 500'
 WHERE ready_at >= (SELECT at FROM first_event);

DROP TABLE first_event, ended;
