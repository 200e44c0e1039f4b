-- What an endpoint is for. Each function answers like the method of the same name in src/model/purpose.rs, and no other
-- query names a value of endpoints.send. PostgreSQL inlines the functions, so a query has the plan of their conditions.

CREATE OR REPLACE FUNCTION outbox_sends_every_event(send text)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT $1 = 'always'
$$;
COMMENT ON FUNCTION outbox_sends_every_event IS
    'Internal. Whether an endpoint sends each event that it selects, and withholds none.';

CREATE OR REPLACE FUNCTION outbox_sends_nothing(send text)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT $1 = 'never'
$$;
COMMENT ON FUNCTION outbox_sends_nothing IS
    'Internal. Whether an endpoint sends no event unless an operator asks.';

CREATE OR REPLACE FUNCTION outbox_deploys(send text)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT $1 IN ('latest', 'if-passed')
$$;
COMMENT ON FUNCTION outbox_deploys IS
    'Internal. Whether an endpoint is a deploy hook.';

CREATE OR REPLACE FUNCTION outbox_awaits_pass(send text)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT $1 = 'if-passed'
$$;
COMMENT ON FUNCTION outbox_awaits_pass IS
    'Internal. Whether an endpoint is a deploy hook that gets a commit only once its build has passed.';

CREATE OR REPLACE FUNCTION outbox_receives_alerts(event_types text[])
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT 'surehook.alert' = ANY ($1)
$$;
COMMENT ON FUNCTION outbox_receives_alerts IS
    'Internal. True if an endpoint subscribes to alerts, as an alert endpoint or beside other events.';

CREATE OR REPLACE FUNCTION outbox_carries_alerts(event_types text[])
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT $1 IS NOT NULL AND $1 = '{surehook.alert}'::text[]
$$;
COMMENT ON FUNCTION outbox_carries_alerts IS
    'Internal. Whether an endpoint is an alert endpoint, which gets alerts and nothing else.';

CREATE OR REPLACE FUNCTION outbox_purpose(owner text, send text, event_types text[])
RETURNS text[]
LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT CASE WHEN $2 IS NOT NULL THEN ARRAY[($1 IS NOT NULL)::text, $2, outbox_carries_alerts($3)::text] END
$$;
COMMENT ON FUNCTION outbox_purpose IS
    'Internal. The facts that decide an endpoint''s purpose, as one column. Null if an outer join has found no endpoint.';
