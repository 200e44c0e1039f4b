-- What an endpoint is for, by the rule of src/model/purpose.rs. PostgreSQL inlines each of these functions.

CREATE OR REPLACE FUNCTION outbox_carries_alerts(event_types text[])
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT $1 IS NOT NULL AND $1 = '{surehook.alert}'::text[]
$$;
COMMENT ON FUNCTION outbox_carries_alerts IS
    'Whether an endpoint with these event types is an alert endpoint, which gets alerts and nothing else. Internal.';

CREATE OR REPLACE FUNCTION outbox_purpose(owner text, send text, event_types text[])
RETURNS text[]
LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT CASE WHEN $2 IS NOT NULL THEN ARRAY[($1 IS NOT NULL)::text, $2, outbox_carries_alerts($3)::text] END
$$;
COMMENT ON FUNCTION outbox_purpose IS
    'The facts that decide an endpoint''s purpose, as one column. Null if an outer join has found no endpoint. Internal.';
