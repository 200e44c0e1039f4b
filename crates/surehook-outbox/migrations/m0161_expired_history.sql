-- A dead letter outlives the deliveries that follow it. Retention now stores what its replay and its alert need to know
-- about them.

CREATE TABLE outbox_expired_subjects (
    subject_hash bytea NOT NULL,
    endpoint_id uuid NOT NULL,
    happened_at timestamptz NOT NULL,
    tiebreak bigint NOT NULL,
    lasting_state text,
    event_id uuid NOT NULL,
    event_created_at timestamptz NOT NULL,
    delivery_id uuid NOT NULL,
    is_published boolean NOT NULL,
    PRIMARY KEY (subject_hash, endpoint_id)
);
COMMENT ON TABLE outbox_expired_subjects IS 'Internal. The newest expired event of a ref, pull request or alert that was delivered to an endpoint or withheld from it. It outdates the older events that are still stored.';
COMMENT ON COLUMN outbox_expired_subjects.subject_hash IS 'See outbox_subject_hash.';
COMMENT ON COLUMN outbox_expired_subjects.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN outbox_expired_subjects.happened_at IS 'Orders the events of the subject. For a pull request, it is by the forge''s clock.';
COMMENT ON COLUMN outbox_expired_subjects.tiebreak IS 'Orders the events with the same happened_at.';
COMMENT ON COLUMN outbox_expired_subjects.lasting_state IS 'Set for a closed or draft pull request. Events with the same value do not outdate each other.';
COMMENT ON COLUMN outbox_expired_subjects.event_id IS 'The event.';
COMMENT ON COLUMN outbox_expired_subjects.event_created_at IS 'When it was created.';
COMMENT ON COLUMN outbox_expired_subjects.delivery_id IS 'Its delivery.';
COMMENT ON COLUMN outbox_expired_subjects.is_published IS 'Whether that was delivered, rather than withheld.';

CREATE TABLE outbox_expired_successes (
    endpoint_id uuid NOT NULL,
    source text NOT NULL,
    succeeded_at timestamptz NOT NULL,
    PRIMARY KEY (endpoint_id, source)
);
COMMENT ON TABLE outbox_expired_successes IS 'Internal. The last expired success of a source that has dead letters. A failure after it is a new fault, and gets its own page.';
COMMENT ON COLUMN outbox_expired_successes.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN outbox_expired_successes.source IS 'See outbox_event_source.';
COMMENT ON COLUMN outbox_expired_successes.succeeded_at IS 'When the successful attempt started.';

ALTER TABLE outbox_dlq ADD COLUMN may_be_outdated boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox_dlq.may_be_outdated IS 'A release before 0.9.0 has removed the history that shows whether it is outdated, so only a forced replay sends it.';

CREATE FUNCTION outbox_subject_hash(scope text, subject text) RETURNS bytea LANGUAGE sql STABLE AS $$
    SELECT sha256(convert_to(length(scope) || ' ' || scope || subject, getdatabaseencoding()))
$$;
COMMENT ON FUNCTION outbox_subject_hash IS 'Internal. Identifies a subject in a repository or lane. Its name can be too long for an index, and a purge would have to erase it.';

CREATE FUNCTION outbox_lane_subject(payload bytea) RETURNS text LANGUAGE plpgsql IMMUTABLE STRICT COST 1000 AS $$
DECLARE
    body json;
BEGIN
    IF position('"ref"' IN payload) = 0 AND position('"dedup_key"' IN payload) = 0 THEN
        RETURN NULL;
    END IF;
    body := replace(convert_from(payload, 'UTF8'), E'\\u0000', E'\\u0001')::json;
    RETURN coalesce(body ->> 'ref', 'alert ' || (body ->> 'dedup_key'));
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_lane_subject IS 'Internal. The subject of an alert or an application''s event, as a surehook server names it, or NULL.';

CREATE FUNCTION outbox_is_repository_event(event_type text) RETURNS boolean LANGUAGE sql IMMUTABLE AS $$
    SELECT event_type = 'RepositoryPushed' OR starts_with(event_type, 'surehook.relay.')
$$;
COMMENT ON FUNCTION outbox_is_repository_event IS 'Internal. Whether the event is a push, or was relayed from a forge.';

CREATE FUNCTION outbox_event_source(event_type text, aggregate_id text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN outbox_is_repository_event(event_type) THEN aggregate_id ELSE 'type:' || event_type END
$$;
COMMENT ON FUNCTION outbox_event_source IS 'Internal. Groups failures for alerts: by repository, or by the type of an application''s event, whose aggregate may identify a person.';

CREATE FUNCTION outbox_ref_class(event_type text, payload bytea) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    -- Both fields are near the start of a push, which is much cheaper to search than to parse.
    SELECT CASE WHEN starts_with(name, 'refs/tags/') THEN 'tags'
                WHEN name = 'refs/heads/' || split_part(split_part(header, '"default_branch":"', 2), '"', 1)
                THEN 'default_branch'
                ELSE 'other' END
      FROM encode(CASE event_type WHEN 'RepositoryPushed' THEN substr(payload, 1, 4096) END, 'escape') AS header,
           split_part(split_part(header, '"ref":"', 2), '"', 1) AS name
$$;
COMMENT ON FUNCTION outbox_ref_class IS 'Internal. The refs that an event concerns, for alerts: default_branch, tags or other.';
