-- Indexes history for lists, search and the live feed. The indexes are here, and not in the outbox's migrations, so that
-- applications that only embed the library do not pay for them.
--
-- Building them blocks writes to events, deliveries and attempts until the migration commits.

-- The conditions are always true, but only list queries state them. Otherwise a worker's plan that was made for an empty
-- partition could use these indexes, and scan them for every claim.
CREATE INDEX outbox_events_by_time ON outbox_events (created_at) WHERE position_in_call >= 0;
CREATE INDEX outbox_deliveries_by_time ON outbox_deliveries (created_at) WHERE aggregate_id <> '';
CREATE INDEX outbox_deliveries_by_aggregate ON outbox_deliveries (aggregate_id COLLATE "C", created_at) WHERE aggregate_id IS NOT NULL;
CREATE INDEX outbox_attempts_by_time ON outbox_attempts (created_at) WHERE duration_ms >= 0;

-- These functions run in every insert of a push, so no payload may make them fail. They call only built-in functions,
-- because a restore builds indexes with an empty search_path.
CREATE FUNCTION surehook_push_field(payload bytea, name text) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT COST 1000 AS $$
DECLARE
    header_end integer := position(',"before":' IN payload);
BEGIN
    -- In a captured push these fields precede the commits, which need not be parsed.
    IF header_end > 0 AND substr(payload, 1, 44) = '{"event_type":"RepositoryPushed","event_id":' THEN
        payload := substr(payload, 1, header_end - 1) || '}'::bytea;
    END IF;
    RETURN left(replace(convert_from(payload, getdatabaseencoding()), E'\\u0000', E'\\u0001')::json ->> name, 500);
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_push_field IS 'The first 500 characters of the ref or sequence of a push payload. NULL if the payload is not valid. Internal.';

CREATE FUNCTION surehook_push_commits(payload bytea, digits integer) RETURNS text[] LANGUAGE plpgsql IMMUTABLE STRICT COST 2000 AS $$
DECLARE
    push jsonb;
    ids text[];
BEGIN
    push := replace(convert_from(payload, getdatabaseencoding()), E'\\u0000', E'\\u0001')::jsonb;
    ids := ARRAY[left(push ->> 'after', digits), left(push #>> '{head_commit,id}', digits)];
    IF jsonb_typeof(push -> 'commits') = 'array' THEN
        FOR i IN 0 .. jsonb_array_length(push -> 'commits') - 1 LOOP
            ids := ids || left(push #>> ARRAY['commits', i::text, 'id'], digits);
        END LOOP;
    END IF;
    RETURN array_remove(ids, NULL);
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_push_commits IS 'The leading digits of the commit ids in a push payload. NULL if the payload is not valid. Internal.';

CREATE INDEX outbox_events_by_commit ON outbox_events USING gin (surehook_push_commits(payload, 7) COLLATE "C") WITH (fastupdate = off)
    WHERE event_type = 'RepositoryPushed' OR position('"refs/' IN payload) > 0;
CREATE INDEX outbox_events_by_ref ON outbox_events (surehook_push_field(payload, 'ref') COLLATE "C", created_at) WHERE event_type = 'RepositoryPushed';
-- With two separate columns, the planner could prefer the index above and read every repository's pushes to main.
CREATE INDEX outbox_events_by_repository_ref ON outbox_events ((aggregate_id || ' ' || surehook_push_field(payload, 'ref')) COLLATE "C", created_at)
    WHERE event_type = 'RepositoryPushed';
CREATE INDEX outbox_events_by_sequence ON outbox_events (aggregate_id COLLATE "C", lpad(surehook_push_field(payload, 'sequence'), 19, '0') COLLATE "C")
    WHERE event_type = 'RepositoryPushed';

CREATE VIEW surehook_push_events AS
SELECT event_id, event_type, aggregate_id COLLATE "C" AS aggregate_id, created_at, payload,
       surehook_push_field(payload, 'ref') COLLATE "C" AS ref,
       (aggregate_id || ' ' || surehook_push_field(payload, 'ref')) COLLATE "C" AS repository_ref,
       lpad(surehook_push_field(payload, 'sequence'), 19, '0') COLLATE "C" AS padded_sequence,
       surehook_push_commits(payload, 7) COLLATE "C" AS short_commits
  FROM outbox_events
 WHERE event_type = 'RepositoryPushed' OR position('"refs/' IN payload) > 0;
COMMENT ON VIEW surehook_push_events IS 'Pushes with their indexed fields. An application''s own events that name a ref are indexed by commit only. Internal.';
