-- Chooses the staged events of a batch, so that one aggregate's backlog does not delay the others.

-- Every batch that touches a lane costs a lock, an update, a claim and a record. So a backlog is taken by ordering key:
-- the keys that have waited longest, each with all its events among the next `depth` batches.
CREATE OR REPLACE FUNCTION outbox_choose_staged(from_id bigint, until_id bigint, only_keys text[], skipped_keys text[],
    events_max integer, OUT chosen bigint[], OUT has_more boolean)
RETURNS record
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    keys text[];
BEGIN
    IF only_keys IS NOT NULL THEN
        -- A worker that searches for blocked keys expects the batch to try all of only_keys.
        chosen := outbox_fit_staged(ARRAY(
            SELECT s.staged_id FROM (SELECT DISTINCT unnest(only_keys)) AS k (key),
                   outbox_staged_of_key(k.key, from_id, greatest(events_max / greatest(cardinality(only_keys), 1), 1)) AS s
             WHERE s.staged_id <= until_id ORDER BY 1 LIMIT outbox_limit_batch(events_max)));
        has_more := chosen IS NOT NULL;
        RETURN;
    END IF;
    SELECT array_agg(staged_id), array_agg(ordering_key) INTO chosen, keys
      FROM (SELECT s.staged_id, s.ordering_key FROM outbox_staged_events AS s
             WHERE s.staged_id BETWEEN from_id AND until_id
               AND (skipped_keys IS NULL OR s.ordering_key NOT IN (SELECT unnest(skipped_keys)))
             ORDER BY s.staged_id LIMIT events_max + 1) AS oldest;
    IF coalesce(cardinality(keys), 0) <= 1 THEN
        RETURN;
    END IF;
    events_max := outbox_limit_batch(events_max);
    IF cardinality(keys) <= events_max THEN
        chosen := outbox_fit_staged(chosen);
    END IF;
    has_more := cardinality(keys) > least(events_max, coalesce(cardinality(chosen), 0));
    IF has_more THEN
        chosen := outbox_fit_staged(ARRAY(
            SELECT id FROM unnest(outbox_share_batch(keys, from_id, skipped_keys, events_max)) AS id WHERE id <= until_id));
    END IF;
END $$;
COMMENT ON FUNCTION outbox_choose_staged IS
    'The staged_ids of the next batch: for each of its ordering keys, the oldest events. Internal.';

CREATE OR REPLACE FUNCTION outbox_limit_batch(events_max integer)
RETURNS integer
LANGUAGE plpgsql STABLE
SET search_path FROM CURRENT
AS $$
DECLARE
    -- At worst, every event is compared with every endpoint.
    comparisons_max CONSTANT integer := 5000000;
    endpoints real := (SELECT c.reltuples FROM pg_class AS c WHERE c.oid = 'endpoints'::regclass);
BEGIN
    RETURN least(events_max, ceil(comparisons_max / greatest(endpoints, 1)));
END $$;
COMMENT ON FUNCTION outbox_limit_batch IS 'The most events in a batch, given the number of endpoints. Internal.';

-- Three lists propose events alternately: the keys that have waited longest, the round of scopes, and the round of
-- aggregates. A key can span aggregates, so its proposals are replaced by as many of its oldest events. The result can
-- be cut anywhere.
CREATE OR REPLACE FUNCTION outbox_share_batch(oldest_keys text[], from_id bigint, skipped_keys text[],
    events_max integer)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    -- Lanes take most of a batch's time, and every new event waits for the batch in progress.
    keys_max CONSTANT integer := 500;
BEGIN
    RETURN ARRAY(
        WITH oldest AS (
            SELECT s.staged_id, k.key
              FROM (SELECT key COLLATE "C" FROM unnest(oldest_keys) WITH ORDINALITY AS u (key, i)
                     GROUP BY 1 ORDER BY min(i) LIMIT keys_max) AS k (key),
                   outbox_staged_of_key(k.key, from_id, events_max) AS s
             LIMIT events_max
        ), proposed AS (
            SELECT staged_id, key, row_number() OVER () AS rank FROM oldest
            UNION ALL
            SELECT t.staged_id, t.ordering_key, row_number() OVER (PARTITION BY u.unit ORDER BY t.nth, t.turn)
              FROM unnest(ARRAY['scope', 'aggregate']) AS u (unit), outbox_take_turns(u.unit, from_id, skipped_keys, events_max) AS t
        ), keys AS (
            SELECT key, count(*) AS events, min(rank) AS rank
              FROM (SELECT min(key) AS key, min(rank) AS rank FROM proposed GROUP BY staged_id ORDER BY 2, staged_id LIMIT events_max) AS p
             GROUP BY key ORDER BY min(rank) LIMIT keys_max
        )
        SELECT s.staged_id
          FROM keys AS k,
               LATERAL (SELECT row_number() OVER () AS nth, o.staged_id
                          FROM outbox_staged_of_key(k.key, from_id, k.events) AS o) AS s
         ORDER BY k.rank + s.nth, s.staged_id);
END $$;
COMMENT ON FUNCTION outbox_share_batch IS
    'The staged_ids of a batch that is shared among scopes and aggregates, by priority. Internal.';

-- A turn covers the next few events by name, and ends with the scope or aggregate of the last of them. So one turn
-- serves many that have few events, and passes over the backlog of one that has many. A scope is taken to extend to the
-- start of the next.
CREATE OR REPLACE FUNCTION outbox_take_turns(unit text, from_id bigint, skipped_keys text[], events_max integer)
RETURNS TABLE(turn bigint, nth bigint, staged_id bigint, ordering_key text)
LANGUAGE plpgsql
SET enable_sort = off
SET search_path FROM CURRENT
AS $$
#variable_conflict use_variable
DECLARE
    turns_max CONSTANT integer := 10;
    -- Each turn can then take several times as many, which leaves enough for its last scope or aggregate.
    events_per_turn CONSTANT integer := greatest(events_max / turns_max / 4, 2);
    name text := coalesce((SELECT t.next_name FROM outbox_fan_out_turn AS t WHERE t.unit = unit), '');
    bounds text[] := ARRAY[name];
    listed_starts text[];
    taken_max integer;
BEGIN
    IF unit = 'scope' THEN
        listed_starts := ARRAY(SELECT coalesce(s.scope ->> 'prefix', s.scope ->> 'aggregate_id')
                                 FROM endpoints AS e, jsonb_array_elements(e.scopes) AS s (scope)
                                WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" = '');
    END IF;
    WHILE name IS NOT NULL AND cardinality(bounds) <= turns_max LOOP
        name := (SELECT s.aggregate_name FROM outbox_staged_by_name(name, from_id, skipped_keys, events_per_turn) AS s
                 OFFSET events_per_turn - 1);
        IF unit = 'scope' THEN
            name := least((SELECT min(start COLLATE "C") FROM unnest(listed_starts) AS start WHERE start COLLATE "C" > name),
                          (SELECT min(e.start)
                             FROM (SELECT coalesce(aggregate_id, left(aggregate_group, 500) || '/') COLLATE "C"
                                     FROM endpoints WHERE state <> 'removed') AS e (start)
                            WHERE e.start > name));
        ELSE
            name := name || chr(1);
        END IF;
        -- NULL ends the round.
        bounds := bounds || name;
    END LOOP;
    INSERT INTO outbox_fan_out_turn AS t VALUES (unit, coalesce(name, ''))
        ON CONFLICT ON CONSTRAINT outbox_fan_out_turn_pkey DO UPDATE SET next_name = excluded.next_name;
    -- If everything has the same turn, there is no second backlog that needs an equal share.
    taken_max := CASE WHEN cardinality(bounds) = 2 THEN events_per_turn * 4 ELSE events_max / cardinality(bounds) + 1 END;
    RETURN QUERY
    SELECT t.i::bigint, s.nth, s.staged_id, s.ordering_key
      FROM generate_series(1, cardinality(bounds) - 1) AS t (i),
           LATERAL (SELECT row_number() OVER () AS nth, n.*
                      FROM outbox_staged_by_name(bounds[t.i], from_id, skipped_keys, taken_max) AS n) AS s
     WHERE (s.aggregate_name COLLATE "C" < bounds[t.i + 1]) IS NOT FALSE;
END $$;
COMMENT ON FUNCTION outbox_take_turns IS
    'Staged events of the scopes or aggregates whose turn it is. Advances outbox_fan_out_turn. Internal.';

CREATE OR REPLACE FUNCTION outbox_staged_by_name(from_name text, from_id bigint, skipped_keys text[],
    events_max integer)
RETURNS TABLE(staged_id bigint, aggregate_name text, ordering_key text)
LANGUAGE sql STABLE
AS $$
    SELECT s.staged_id, s.aggregate_name, s.ordering_key FROM outbox_staged_events AS s
     WHERE s.aggregate_name COLLATE "C" >= $1 AND s.staged_id >= $2
       AND ($3 IS NULL OR s.ordering_key NOT IN (SELECT unnest($3)))
     ORDER BY s.aggregate_name COLLATE "C", s.staged_id LIMIT $4
$$;
COMMENT ON FUNCTION outbox_staged_by_name IS
    'The first staged events in the order of their aggregate names, from this name on. Internal.';

CREATE OR REPLACE FUNCTION outbox_staged_of_key(ordering_key text, from_id bigint, events_max bigint)
RETURNS TABLE(staged_id bigint)
LANGUAGE sql STABLE
AS $$
    -- An equality would allow a scan of all keys by id, which is slow for a key whose events are new.
    SELECT s.staged_id FROM outbox_staged_events AS s
     WHERE (s.ordering_key COLLATE "C", s.staged_id) >= ($1, $2) AND s.ordering_key COLLATE "C" <= $1
     ORDER BY s.ordering_key COLLATE "C", s.staged_id LIMIT $3
$$;
COMMENT ON FUNCTION outbox_staged_of_key IS 'The oldest staged events of an ordering key. Internal.';

CREATE OR REPLACE FUNCTION outbox_fit_staged(chosen bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    bytes_max CONSTANT integer := 8 * 1024 * 1024;
    deliveries_max CONSTANT integer := 50000;
    ids uuid[];
    sizes integer[];
    bytes bigint;
    types text[];
    aggregates text[];
    names text[];
    fitting integer;
    alike record;
BEGIN
    SELECT array_agg(staged_id), array_agg(event_id), array_agg(size), sum(size), array_agg(event_type), array_agg(aggregate_id), array_agg(aggregate_name)
      INTO chosen, ids, sizes, bytes, types, aggregates, names
      FROM (SELECT s.* FROM unnest(chosen) WITH ORDINALITY AS c (id, i),
                   LATERAL (SELECT staged_id, event_id, octet_length(payload) AS size, event_type, aggregate_id, aggregate_name
                              FROM outbox_staged_events WHERE staged_id = c.id OFFSET 0) AS s
             ORDER BY c.i) AS s;
    -- A batch also ends before a repeated event id: the events of a batch share created_at, which completes their primary key.
    fitting := least(
        cardinality(chosen),
        (SELECT min(i) - 1 FROM (SELECT i, sum(size) OVER (ORDER BY i) AS total FROM unnest(sizes) WITH ORDINALITY AS u (size, i)) AS w
          WHERE bytes > bytes_max AND total > bytes_max),
        (SELECT min(i) - 1 FROM unnest(ids) WITH ORDINALITY AS u (id, i)
          WHERE (id IN (SELECT unnest(ids) GROUP BY 1 HAVING count(*) > 1)) IS TRUE AND i > array_position(ids, id)));
    IF outbox_has_few_endpoints(aggregates, names, deliveries_max / greatest(fitting, 1)) THEN
        RETURN chosen[:greatest(fitting, 1)];
    END IF;
    FOR alike IN SELECT g.first, (SELECT count(*) FROM outbox_subscribed_endpoints(g.type, g.id, g.name)) AS endpoints
                   FROM (SELECT min(i), type, id, name FROM unnest(types, aggregates, names) WITH ORDINALITY AS u (type, id, name, i)
                          GROUP BY 2, 3, 4 ORDER BY 1) AS g (first, type, id, name) LOOP
        EXIT WHEN alike.first > fitting;
        fitting := least(fitting, greatest(alike.first - 1, deliveries_max / greatest(alike.endpoints, 1)));
    END LOOP;
    RETURN chosen[:greatest(fitting, 1)];
END $$;
COMMENT ON FUNCTION outbox_fit_staged IS 'The first of these staged events that fit in one batch. Internal.';

-- This saves matching each event twice. It overlooks groups that match only if case is ignored.
CREATE OR REPLACE FUNCTION outbox_has_few_endpoints(aggregate_ids text[], aggregate_names text[],
    endpoints_max integer)
RETURNS boolean
LANGUAGE plpgsql STABLE
SET search_path FROM CURRENT
AS $$
DECLARE
    groups text[] := ARRAY(SELECT DISTINCT left(name, length(name) - length(split_part(name, '/', -1))) COLLATE "C"
                             FROM unnest(aggregate_names) AS name);
    scope_keys text[];
BEGIN
    IF cardinality(groups) > endpoints_max THEN
        RETURN false;
    END IF;
    scope_keys := ARRAY['*', ''] || ARRAY(SELECT DISTINCT '=' || unnest(aggregate_ids) COLLATE "C")
                                 || ARRAY(SELECT unnest(outbox_group_keys(prefix)) FROM unnest(groups) AS prefix);
    RETURN NOT EXISTS (SELECT FROM endpoints AS e
                        WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" = ANY (scope_keys)
                       OFFSET endpoints_max);
END $$;
COMMENT ON FUNCTION outbox_has_few_endpoints IS
    'True only if the scopes of at most this many endpoints can include any of these aggregates. Internal.';
