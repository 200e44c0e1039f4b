-- Expects a build for a delivery. If the build exists, a newer delivery replaces its delivery, reopens it if it was
-- dismissed, and restarts its deadlines unless it is missing. A finished build is not changed. Idempotent.
--
-- $1, $2, $3  The endpoint, the event and the delivery.
-- $4, $5      The repository and the ref. An unknown repository gets no build.
-- $6, $7      The new value of the ref, and the commit that it resolves to.
-- $8, $9      The sequence number and the time of the push.
-- $10         When the delivery succeeded or was withheld.
-- $11         Whether it only accompanies the push webhook. It then changes no existing build.
-- $12         Whether it was sent, rather than withheld.

INSERT INTO expected_builds AS b (endpoint_id, event_id, delivery_id, repository_id, ref, after_sha, commit_sha,
                                  sequence, pushed_at, delivered_at, is_sent)
SELECT $1::uuid, $2::uuid, $3::uuid, repository_id, $5::bytea, $6::text, $7::text, $8::bigint, $9::timestamptz,
       $10::timestamptz, $12::boolean
  FROM repositories WHERE repository_id = $4
    ON CONFLICT (event_id, endpoint_id) DO UPDATE
   SET delivery_id = excluded.delivery_id, delivered_at = excluded.delivered_at,
       state = CASE b.state WHEN 'dismissed' THEN 'expected' ELSE b.state END,
       counted_from = CASE b.state WHEN 'missing' THEN b.counted_from ELSE excluded.counted_from END
 WHERE b.state <> 'finished' AND b.delivered_at <= excluded.delivered_at
   AND (b.delivery_id, b.delivered_at) <> (excluded.delivery_id, excluded.delivered_at) AND NOT $11::boolean
   -- The same delivery counts again only if it was sent.
   AND (excluded.is_sent OR b.delivery_id <> excluded.delivery_id)
