-- Functions that fill and drain every table that works as a queue.
--
-- The waiting work belongs to 50 other repositories, and to the endpoint `orders`. A push has no reason to read it.

INSERT INTO storages (storage_id, node, root) VALUES (md5('other')::uuid, 'other', '/other');
INSERT INTO repositories (repository_id, name, storage_id, path, origin, state)
SELECT md5('repository ' || n)::uuid, 'other/' || n, md5('other')::uuid, int4send(n), 'hosted', 'active'
  FROM generate_series(0, 49) AS n;

CREATE TEMPORARY SEQUENCE item_numbers;

-- Adds this many rows to each queue, and to the history that grows with it.
CREATE PROCEDURE pg_temp.add_backlog(size integer) LANGUAGE plpgsql AS $$
DECLARE
    ci uuid := (SELECT endpoint_id FROM endpoints WHERE name = 'ci');
    forge uuid := (SELECT connection_id FROM forges);
    mirror uuid := (SELECT repository_id FROM repositories WHERE name = 'acme/app');
BEGIN
    CREATE TEMPORARY TABLE items ON COMMIT DROP AS
    SELECT n, md5('event ' || n)::uuid AS event_id, md5('repository ' || n % 50)::uuid AS repository_id,
           1000 + n % 50 AS upstream_id, convert_to('refs/heads/' || n, 'UTF8') AS ref,
           md5(n::text) || '00000000' AS sha, decode(md5(n::text) || '00000000', 'hex') AS value,
           'shop/' || md5(n::text) AS key, clock_timestamp() AS at
      FROM (SELECT nextval('item_numbers') AS n FROM generate_series(1, size)) AS numbers;

    PERFORM outbox_enqueue_many(array_agg('order.paid'::text), array_agg(key), array_agg('{}'::bytea),
                                array_agg(event_id), idempotency_keys => array_agg(key))
       FROM items GROUP BY n / 200;
    PERFORM outbox_publish('order.sent', key, '{}') FROM items;
    INSERT INTO outbox_bodies (event_id, format, webhook_name, body, created_at)
    SELECT event_id, 'gitea', 'push', '{}', at FROM items;
    INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, started_at, duration_ms, created_at)
    SELECT -n, 1, 1, event_id, 'busy', at, 1, at FROM items;

    INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, created_at)
    SELECT md5(ref)::uuid, 'RepositoryPushed', repository_id, 'other', repository_id,
           convert_to(json_build_object('ref', 'refs/heads/main', 'sequence', n, 'after', sha)::text, 'UTF8'), at
      FROM items;
    INSERT INTO repository_refs (repository_id, ref, value) SELECT repository_id, ref, value FROM items;
    INSERT INTO pushes (push_id, repository_id, push_options, refs, ids)
    SELECT event_id, repository_id, '{}', ARRAY[ref], ARRAY[value] FROM items;

    INSERT INTO forge_hooks (connection_id, delivery_id, state) SELECT forge, sha, 'stored' FROM items;
    INSERT INTO forge_reports (connection_id, upstream_id, ref, kind, old_value, new_value, is_identified)
    SELECT forge, upstream_id, ref, 'push', '', value, true FROM items;
    INSERT INTO forge_awaited_refs (repository_id, ref, value, found_at) SELECT repository_id, ref, value, at FROM items;
    INSERT INTO forge_waiting_events (connection_id, upstream_id, event_id, event_type, aggregate_id, aggregate_name,
                                      ordering_key, payload)
    SELECT forge, upstream_id, event_id, 'release', key, key, key, '{}' FROM items;
    INSERT INTO forge_captured_updates (repository_id, ref, seq, event_id, old_value, new_value, is_gap, kinds)
    SELECT repository_id, ref, 1, event_id, '', value, false, '{push}' FROM items;

    -- Their surveys are not due, because a pass makes as many as fit into its time limit.
    INSERT INTO expected_builds (endpoint_id, event_id, delivery_id, repository_id, ref, after_sha, commit_sha,
                                 sequence, pushed_at, delivered_at, survey_due_at)
    SELECT ci, event_id, event_id, repository_id, ref, sha, sha, n, at, at, at + interval '1 day' FROM items;

    -- This history is the mirror's own, so an index that only finds its repository does not suffice.
    INSERT INTO commit_statuses (repository_id, sha, state, context, creator)
    SELECT mirror, sha, 'success', 'ci', 'ci' FROM items;
    INSERT INTO status_reads (repository_id, sha, changed_at) SELECT mirror, sha, at - interval '1 hour' FROM items;
    INSERT INTO poll_periods (repository_id, polled_at, unchanged_at)
    SELECT mirror, now() - interval '1 hour' + n * interval '1 microsecond', now() - interval '2 hours' FROM items;
END $$;

-- Ends all waiting work. As in the product, some queues lose their rows, and others keep them in a final state.
CREATE PROCEDURE pg_temp.drain_backlog() LANGUAGE sql AS $$
    DELETE FROM outbox_staged_events;
    DELETE FROM pushes;
    DELETE FROM forge_awaited_refs;
    DELETE FROM forge_waiting_events;
    DELETE FROM forge_captured_updates;
    UPDATE outbox_lanes SET done_seq = last_seq, ready_at = NULL, owner = NULL, leased_until = NULL
     WHERE ready_at IS NOT NULL;
    UPDATE forge_reports SET is_pending = false, event_id = md5(ref)::uuid WHERE is_pending;
    UPDATE expected_builds
       SET state = 'finished', started_at = now(), progressed_at = now(), decided_by = commit_sha, survey_due_at = NULL
     WHERE state = 'expected';
$$;
