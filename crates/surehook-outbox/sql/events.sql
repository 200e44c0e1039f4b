-- Reads facts from a stored event.

CREATE OR REPLACE FUNCTION outbox_payload_json(payload bytea)
RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE STRICT
SET search_path FROM CURRENT
AS $$
BEGIN
    RETURN convert_from(payload, 'UTF8')::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_payload_json IS 'A payload as jsonb, or NULL if it is not JSON. Internal.';

CREATE OR REPLACE FUNCTION outbox_event_source(event_type text, aggregate_id text)
RETURNS text
LANGUAGE sql IMMUTABLE
AS $$
    SELECT CASE WHEN outbox_is_repository_event(event_type) THEN aggregate_id ELSE 'type:' || event_type END
$$;
COMMENT ON FUNCTION outbox_event_source IS
    'Internal. Groups failures for alerts: by repository, or by the type of an application''s event, whose aggregate '
    'may identify a person.';

CREATE OR REPLACE FUNCTION outbox_is_repository_event(event_type text)
RETURNS boolean
LANGUAGE sql IMMUTABLE
AS $$
    SELECT event_type = 'RepositoryPushed' OR starts_with(event_type, 'surehook.relay.')
$$;
COMMENT ON FUNCTION outbox_is_repository_event IS 'Internal. Whether the event is a push, or was relayed from a forge.';

-- The outbox can be installed without the migration that defines surehook_push_field.
CREATE OR REPLACE FUNCTION outbox_push_ref(payload bytea)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT
SET search_path FROM CURRENT
AS $$
DECLARE
    header_end integer := position(',"before":' IN payload);
BEGIN
    -- In a captured push the ref precedes the commits, which need not be parsed.
    IF header_end > 0 AND substr(payload, 1, 44) = '{"event_type":"RepositoryPushed","event_id":' THEN
        payload := substr(payload, 1, header_end - 1) || '}'::bytea;
    END IF;
    RETURN replace(convert_from(payload, 'UTF8'), E'\\u0000', E'\\u0001')::json ->> 'ref';
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_push_ref IS 'The ref of a push payload, or NULL if the payload is not valid. Internal.';

-- The prefixes are those of REVIEW_PREFIXES in surehook-core.
CREATE OR REPLACE FUNCTION outbox_is_review_push(event_type text, payload bytea)
RETURNS boolean
LANGUAGE sql IMMUTABLE
AS $$
    SELECT CASE WHEN $1 = 'RepositoryPushed'
                THEN (outbox_push_ref($2) ~ '^refs/(pull|merge-requests|pull-requests|changes)/') IS TRUE
                ELSE false END
$$;
COMMENT ON FUNCTION outbox_is_review_push IS
    'Internal. Whether the event updates the ref of a pull request or another review. Outsiders control such refs, so '
    'an endpoint receives them only if its filter includes them.';

CREATE OR REPLACE FUNCTION outbox_ref_class(event_type text, payload bytea)
RETURNS text
LANGUAGE sql IMMUTABLE
AS $$
    -- Both fields are near the start of a push, which is much cheaper to search than to parse.
    SELECT CASE WHEN starts_with(name, 'refs/tags/') THEN 'tags'
                WHEN name = 'refs/heads/' || split_part(split_part(header, '"default_branch":"', 2), '"', 1)
                THEN 'default_branch'
                ELSE 'other' END
      FROM encode(CASE event_type WHEN 'RepositoryPushed' THEN substr(payload, 1, 4096) END, 'escape') AS header,
           split_part(split_part(header, '"ref":"', 2), '"', 1) AS name
$$;
COMMENT ON FUNCTION outbox_ref_class IS
    'Internal. The refs that an event concerns, for alerts: default_branch, tags or other.';

CREATE OR REPLACE FUNCTION outbox_lane_subject(payload bytea)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT COST 1000
SET search_path FROM CURRENT
AS $$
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
COMMENT ON FUNCTION outbox_lane_subject IS
    'Internal. The subject of an alert, or the one that a program''s own rule may give its event, or NULL.';

CREATE OR REPLACE FUNCTION outbox_subject_hash(scope text, subject text)
RETURNS bytea
LANGUAGE sql STABLE
AS $$
    SELECT sha256(convert_to(length(scope) || ' ' || scope || subject, getdatabaseencoding()))
$$;
COMMENT ON FUNCTION outbox_subject_hash IS
    'Internal. Identifies a subject in a repository or lane. Its name can be too long for an index, and a purge would'
    ' have to erase it.';
