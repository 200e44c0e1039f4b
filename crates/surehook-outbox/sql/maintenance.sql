-- Keeps partitions and sequences in order, and identifies the database.

-- Covers the time from last week to `weeks_ahead` weeks from now. There is no DEFAULT partition, which attaching a week
-- would have to scan under a lock. A partition is created separately and then attached, because CREATE TABLE …
-- PARTITION OF would lock its table, and every insert would wait behind a long reader such as a dump.
--
-- The view outbox_partitions parses printed bounds, which other date styles make ambiguous.
CREATE OR REPLACE FUNCTION outbox_ensure_partitions(weeks_ahead integer DEFAULT 8)
RETURNS integer
LANGUAGE plpgsql
SET lock_timeout = '5s'
SET "DateStyle" = 'ISO'
SET "TimeZone" = 'UTC'
SET search_path FROM CURRENT
AS $$
DECLARE
    this_week timestamptz := date_trunc('week', now());
    parents regclass[] := '{outbox_events, outbox_bodies, outbox_deliveries, outbox_attempts}';
    parent_table regclass;
    covered tstzmultirange;
    gap tstzrange;
    child text;
    made integer := 0;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('outbox_ensure_partitions', 0));

    -- Fill the parts of each week that no partition covers. A default partition has no bounds.
    FOREACH parent_table IN ARRAY parents LOOP
        SELECT coalesce(range_agg(tstzrange(p.starts_at, p.ends_at)), '{}') INTO covered FROM outbox_partitions AS p
         WHERE p.parent = parent_table::text AND num_nonnulls(p.starts_at, p.ends_at) > 0;
        FOR gap IN SELECT unnest(tstzmultirange(tstzrange(week, week + interval '1 week')) - covered)
                     FROM generate_series(this_week - interval '1 week', this_week + weeks_ahead * interval '1 week',
                                          interval '1 week') AS week LOOP
            child := parent_table::text || to_char(lower(gap), '_IYYY"w"IW');
            IF to_regclass(quote_ident(child)) IS NOT NULL THEN
                -- An operator has archived last week, which needs no replacement.
                CONTINUE WHEN upper(gap) <= this_week;
                child := child || '_' || left(gen_random_uuid()::text, 8);
            END IF;
            EXECUTE format('CREATE TABLE %I (LIKE %s INCLUDING ALL) WITH (autovacuum_vacuum_insert_threshold = -1)',
                           child, parent_table);
            PERFORM outbox_align_partition(quote_ident(child)::regclass, parent_table);
            EXECUTE format('ALTER TABLE %s ATTACH PARTITION %I FOR VALUES FROM (%L) TO (%L)',
                           parent_table, child, lower(gap), upper(gap));
            made := made + 1;
        END LOOP;
    END LOOP;

    PERFORM outbox_align_partitions(parents);
    RETURN made;
END $$;
COMMENT ON FUNCTION outbox_ensure_partitions IS
    'Creates missing weekly partitions and returns their number. It also gives all partitions the owner, grants and '
    'row security of their tables.';

CREATE OR REPLACE FUNCTION outbox_align_partitions(parents regclass[])
RETURNS void
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    child regclass;
    parent regclass;
BEGIN
    -- A worker with privileges on single tables can change no partition, and may not read the records.
    IF NOT (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = 'outbox_partition_grants'::regclass) THEN
        RETURN;
    END IF;
    PERFORM outbox_secure_views();
    DELETE FROM outbox_partition_grants WHERE partition NOT IN (SELECT p.partition FROM outbox_partitions AS p);

    -- A new grant on every partition comes from GRANT ON ALL TABLES, even if the table's own is revoked by now.
    INSERT INTO outbox_partition_grants (partition, grantee, privilege, is_copy)
    SELECT unnest(array_agg(DISTINCT c.oid::regclass::text)), g.grantee, g.privilege, true
      FROM pg_class AS p JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid,
           outbox_list_grants(c.relacl) AS g
     WHERE p.oid = ANY (parents::oid[])
       AND NOT EXISTS (SELECT FROM outbox_partition_grants AS r
                        WHERE (r.partition, r.grantee, r.privilege) = (c.oid::regclass::text, g.grantee, g.privilege))
     GROUP BY p.oid, g.grantee, g.privilege
    HAVING count(DISTINCT c.oid) = (SELECT count(*) FROM pg_inherits WHERE inhparent = p.oid)
        ON CONFLICT DO NOTHING;

    -- Waiting to change an owner or row security blocks inserts, so those partitions come last, and the first that is in
    -- use ends this call. The random order keeps it from ending every call.
    FOR child, parent IN
        SELECT c.oid, p.oid FROM pg_class AS p
          JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid
         WHERE p.oid = ANY (parents::oid[]) AND pg_has_role(c.relowner, 'USAGE')
           AND (c.relowner <> p.relowner OR p.relacl IS NOT NULL OR c.relacl IS NOT NULL
                OR p.relrowsecurity OR c.relrowsecurity)
         ORDER BY c.relowner <> p.relowner OR c.relrowsecurity <> p.relrowsecurity, random()
    LOOP
        BEGIN
            PERFORM outbox_align_partition(child, parent);
        EXCEPTION WHEN OTHERS THEN
            -- No failure here may undo the caller's work. The next call tries again, and `doctor` reports a wrong owner
            -- and missing row security.
            EXIT;
        END;
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox_align_partitions IS
    'Internal. Secures the views, and calls outbox_align_partition for the partitions that may differ from these tables.';

CREATE OR REPLACE FUNCTION outbox_align_partition(child regclass, parent regclass)
RETURNS void
LANGUAGE plpgsql
SET lock_timeout = '100ms'
SET search_path FROM CURRENT
AS $$
DECLARE
    owner regrole := (SELECT relowner FROM pg_class WHERE oid = parent);
    is_new boolean := (SELECT NOT relispartition FROM pg_class WHERE oid = child);
    item record;
    follows_table boolean;
BEGIN
    -- This also changes the owner of its indexes.
    IF (SELECT relowner <> owner FROM pg_class WHERE oid = child) THEN
        EXECUTE format('ALTER TABLE %s OWNER TO %s', child, owner);
    END IF;
    PERFORM outbox_copy_row_security(child, parent);

    FOR item IN
        WITH wanted AS (
            SELECT DISTINCT g.grantee, g.privilege, true AS is_wanted FROM pg_class AS c, outbox_list_grants(c.relacl) AS g
             WHERE c.oid = parent AND g.grantee <> owner::text
        ), held AS (
            SELECT g.grantee, g.privilege, true AS is_held FROM pg_class AS c, outbox_list_grants(c.relacl) AS g
             WHERE c.oid = child AND g.grantor = owner
        ), recorded AS (
            SELECT grantee, privilege, is_copy FROM outbox_partition_grants WHERE partition = child::text
        )
        SELECT grantee, privilege, is_copy, is_wanted IS TRUE AS is_wanted, is_held IS TRUE AS is_held
          FROM wanted FULL JOIN held USING (grantee, privilege) FULL JOIN recorded USING (grantee, privilege)
    LOOP
        -- A grant without a record is an administrator's, unless the table has it too, as after GRANT ON ALL TABLES.
        -- Nobody has granted anything on a new partition, which has only the default privileges of its creator.
        follows_table := is_new OR NOT item.is_held OR coalesce(item.is_copy, item.is_wanted);

        IF follows_table AND NOT item.is_wanted THEN
            IF item.is_held THEN
                EXECUTE format('REVOKE %s ON %s FROM %s CASCADE', item.privilege, child, item.grantee);
            END IF;
            DELETE FROM outbox_partition_grants
             WHERE partition = child::text AND grantee = item.grantee AND privilege = item.privilege;
            CONTINUE;
        END IF;

        IF NOT item.is_held THEN
            EXECUTE format('GRANT %s ON %s TO %s', item.privilege, child, item.grantee);
        END IF;
        IF item.is_copy IS DISTINCT FROM follows_table THEN
            INSERT INTO outbox_partition_grants (partition, grantee, privilege, is_copy)
            VALUES (child::text, item.grantee, item.privilege, follows_table)
                ON CONFLICT (partition, grantee, privilege) DO UPDATE SET is_copy = excluded.is_copy;
        END IF;
    END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
    -- The partition works nevertheless, and `doctor` prints the statement for an administrator.
    RETURN;
END $$;
COMMENT ON FUNCTION outbox_align_partition IS
    'Internal. Gives a partition the owner, row security and grants of its table, if the caller''s role can. Grants '
    'that were made on the partition stay.';

CREATE OR REPLACE FUNCTION outbox_list_grants(acl aclitem[])
RETURNS TABLE(grantor oid, grantee text, privilege text)
LANGUAGE sql STABLE ROWS 10
SET search_path FROM CURRENT
AS $$
    SELECT a.grantor, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, a.privilege_type
      FROM aclexplode(acl) AS a WHERE a.grantee <> a.grantor
$$;
COMMENT ON FUNCTION outbox_list_grants IS 'Internal. The grants in an access control list, except the owner''s own.';

-- A note is deleted after its partition. A trigger also covers the previous release during a rolling upgrade.
CREATE OR REPLACE FUNCTION outbox_record_removal()
RETURNS trigger
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    UPDATE outbox_retention SET removed_until = OLD.ends_at WHERE removed_until IS NULL OR removed_until < OLD.ends_at;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_record_removal IS 'Internal. Advances outbox_retention.removed_until.';

-- It runs as its owner, so a role that may insert rows needs no privilege to change their sequence.
CREATE OR REPLACE FUNCTION outbox_check_sequence()
RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan
SET search_path FROM CURRENT
AS $$
DECLARE
    last_id bigint := coalesce(pg_sequence_last_value(TG_ARGV[0]::regclass), 0);
BEGIN
    -- Serializable producers that read the end of an index, and then insert there, would abort each other.
    IF current_setting('transaction_isolation') = 'serializable' AND last_id > 0 THEN
        RETURN NULL;
    END IF;
    -- An unordered endpoint gets a lane for each event, so this table has a check whose plan is cached.
    IF TG_TABLE_NAME = 'outbox_lane_keys' THEN
        PERFORM FROM outbox_lane_keys WHERE lane_id > last_id ORDER BY lane_id LIMIT 1;
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, TG_RELID, TG_ARGV[1]);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_check_sequence IS
    'Internal. Advances a lagging sequence before an insert. Its arguments are the sequence and the column.';
REVOKE EXECUTE ON FUNCTION outbox_check_sequence FROM PUBLIC;

-- No constraint would reject a staged id that is merely too low, so the id is checked after it is drawn. The sweep
-- finds the sequence by this function's name.
CREATE OR REPLACE FUNCTION outbox_check_staged_id()
RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER
SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan
SET search_path FROM CURRENT
AS $$
DECLARE
    drawn_id bigint := NEW.staged_id;
BEGIN
    -- The same condition as that of the trigger outbox_events_reserved.
    IF NEW.event_type IN ('RepositoryPushed', 'push') OR starts_with(NEW.event_type, 'surehook.')
       OR starts_with(NEW.aggregate_id, 'surehook.alerts/') OR starts_with(NEW.ordering_key, 'surehook.alerts/') THEN
        PERFORM surehook_reject_forged_event(NEW.event_type, NEW.aggregate_id, NEW.aggregate_name, NEW.ordering_key, NEW.payload);
    END IF;

    -- As in outbox_check_sequence.
    IF current_setting('transaction_isolation') = 'serializable' AND drawn_id > 1 THEN
        RETURN NEW;
    END IF;
    PERFORM FROM outbox_identity WHERE staged_floor >= drawn_id
    UNION ALL
    (SELECT FROM outbox_staged_events WHERE staged_id >= drawn_id ORDER BY staged_id LIMIT 1);
    IF NOT FOUND THEN
        RETURN NEW;
    END IF;
    -- A row that is loaded with its id, as from a dump, keeps it.
    BEGIN
        IF currval(TG_ARGV[0]) <> drawn_id THEN
            RETURN NEW;
        END IF;
    EXCEPTION WHEN object_not_in_prerequisite_state THEN
        RETURN NEW;
    END;
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, TG_RELID, TG_ARGV[1]);
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, 'outbox_identity', 'staged_floor');
    NEW.staged_id := nextval(TG_ARGV[0]);
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_check_staged_id IS
    'Internal. Rejects a forged event, and draws a staged_id again if it is not above those of earlier events. It has'
    ' the arguments of outbox_check_sequence.';
REVOKE EXECUTE ON FUNCTION outbox_check_staged_id FROM PUBLIC;

CREATE OR REPLACE FUNCTION outbox_advance_sequence(id_sequence regclass, id_table regclass, id_column text)
RETURNS void
LANGUAGE plpgsql
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET search_path FROM CURRENT
AS $$
DECLARE
    -- Leaves room for the ids of uncommitted rows, and for those that are drawn between the comparison and setval.
    gap CONSTANT bigint := 10000;
    highest bigint;
BEGIN
    -- The lower bound keeps the scan from visiting deleted rows.
    EXECUTE format('SELECT %1$I FROM %2$s WHERE %1$I > $1 ORDER BY 1 DESC LIMIT 1', id_column, id_table)
       INTO highest USING coalesce(pg_sequence_last_value(id_sequence), 0);
    IF highest IS NULL THEN
        RETURN;
    END IF;
    BEGIN
        -- Without the lock, a slower session could move the sequence back again.
        PERFORM pg_advisory_xact_lock(1936223010, id_sequence::integer);
        -- After a restart at any value, the sequence has no last value, and only nextval shows its position.
        IF highest > coalesce(pg_sequence_last_value(id_sequence), nextval(id_sequence)) THEN
            PERFORM setval(id_sequence, highest + gap);
            RAISE LOG 'surehook advanced the sequence %, which was behind the table %', id_sequence, id_table;
        END IF;
        -- Rolling back this block releases the lock before the caller commits, and does not undo setval.
        RAISE SQLSTATE 'SH010';
    EXCEPTION WHEN SQLSTATE 'SH010' THEN
        NULL;
    END;
END $$;
COMMENT ON FUNCTION outbox_advance_sequence IS
    'Internal. Moves a sequence past the highest value of an indexed column, if it is behind.';

-- A dump is restored into new tables, often in another cluster; recovery and failover start a new timeline.
CREATE OR REPLACE FUNCTION outbox_database_identity()
RETURNS text
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    timeline bigint;
BEGIN
    BEGIN
        -- The name of any WAL file starts with the current timeline. The control file has it only after a checkpoint.
        timeline := ('x' || left(pg_walfile_name('1/0'), 8))::bit(32)::bigint;
    -- A standby writes no WAL, and some managed services hide theirs.
    EXCEPTION WHEN object_not_in_prerequisite_state OR insufficient_privilege OR feature_not_supported OR undefined_function THEN
        timeline := (SELECT timeline_id FROM pg_control_checkpoint());
    END;
    RETURN concat_ws('/', 'outbox_lanes'::regclass::oid, (SELECT system_identifier FROM pg_control_system()), timeline);
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function THEN
    RETURN 'outbox_lanes'::regclass::oid::text;
END $$;
COMMENT ON FUNCTION outbox_database_identity IS 'A value that changes when the database is restored or fails over.';

CREATE OR REPLACE FUNCTION outbox_location()
RETURNS jsonb
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    RETURN jsonb_build_object(
        'marker', to_regclass('outbox_marker')::oid::bigint,
        'database', (SELECT oid::bigint FROM pg_database WHERE datname = current_database()),
        'version', current_setting('server_version_num')::integer / 10000);
END $$;
COMMENT ON FUNCTION outbox_location IS 'Internal. Identifies this installation''s database, and its major version.';

-- The oid of                     the marker  the database
-- A dump, logical replication    new         any            a copy
-- CREATE DATABASE with TEMPLATE  same        new            a copy
-- A failover, pg_upgrade         same        same
-- A physical clone               same        same           told by its address; see outbox_identity.addresses
CREATE OR REPLACE FUNCTION outbox_is_copy()
RETURNS boolean
LANGUAGE plpgsql
SET enable_seqscan = off
SET search_path FROM CURRENT
AS $$
BEGIN
    -- Every claim calls this. The floor only rises, so the end of its index has the live version of the row, and the dead
    -- ones that an old snapshot keeps are not visited.
    RETURN (SELECT home - 'version' FROM outbox_identity ORDER BY staged_floor DESC LIMIT 1)
           IS DISTINCT FROM outbox_location() - 'version';
END $$;
COMMENT ON FUNCTION outbox_is_copy IS 'Internal. Whether this data was copied from another database, and has not been accepted since.';

-- New clusters that load dumps of one installation assign the same oids. The marker is therefore created again, so that
-- its oid is higher than any that such a load assigns.
CREATE OR REPLACE FUNCTION outbox_move_home()
RETURNS void
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    marker text;
    table_owner regrole;
BEGIN
    SELECT format('%s.outbox_marker', relnamespace::regnamespace), relowner INTO marker, table_owner
      FROM pg_class WHERE oid = 'outbox_identity'::regclass;
    EXECUTE format('DROP VIEW IF EXISTS %s', marker);
    EXECUTE format('CREATE VIEW %s AS SELECT true AS is_marker', marker);
    EXECUTE format('ALTER VIEW %s OWNER TO %s', marker, table_owner);
    UPDATE outbox_identity SET home = outbox_location();
END $$;
COMMENT ON FUNCTION outbox_move_home IS 'Internal. Makes this database the one that may send its data.';

CREATE OR REPLACE FUNCTION outbox_accept_copy()
RETURNS void
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    -- The original may have sent any delivery that is pending here. The caller's address need not be that of a worker,
    -- so the addresses are forgotten, and the next worker's is adopted.
    UPDATE outbox_identity
       SET identity = outbox_database_identity(), since = clock_timestamp(), restored = true,
           addresses = '{}', server_start = NULL
     WHERE outbox_is_copy() OR server_start <> extract(epoch FROM pg_postmaster_start_time());
    IF outbox_is_copy() THEN
        PERFORM outbox_move_home();
    END IF;
END $$;
COMMENT ON FUNCTION outbox_accept_copy IS
    'Lets workers send from this copy of a database, or at its new address. Does nothing in an original that is in use.';

CREATE OR REPLACE FUNCTION outbox_reset_for_tests()
RETURNS void
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    -- A setting or an argument would be no protection: a test suite that is given the wrong URL would pass it along.
    IF current_database() !~* '(^|[^[:alpha:]])test($|[^[:alpha:]])' THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('outbox_reset_for_tests: refusing to delete all events, because %I is not a test database', current_database()),
            HINT = 'The name of a test database contains the word "test", as in test_shop or shop_test.';
    END IF;
    -- The application's role can have privileges on the tables.
    IF NOT (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = 'outbox_events'::regclass) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('outbox_reset_for_tests: role %I does not own surehook''s tables', current_user),
            HINT = 'Call it as the role that ran surehook migrate in this database.';
    END IF;

    -- In the order in which a worker fills them, so that a fan-out in progress leaves nothing behind.
    DELETE FROM outbox_staged_events;
    DELETE FROM outbox_jobs;
    DELETE FROM outbox_purges;
    DELETE FROM outbox_lanes;
    DELETE FROM outbox_events;
    DELETE FROM outbox_bodies;
    DELETE FROM outbox_deliveries;
    DELETE FROM outbox_attempts;
    DELETE FROM outbox_dlq;
    DELETE FROM endpoint_failures;
    DELETE FROM endpoint_recoveries;
    DELETE FROM endpoint_new_letters;
    DELETE FROM endpoint_letter_notices;
    DELETE FROM outbox_statistics;
    DELETE FROM outbox_unmatched_events;
    DELETE FROM outbox_idempotency_keys;
END $$;
COMMENT ON FUNCTION outbox_reset_for_tests IS
    'Deletes all events, their deliveries and all idempotency keys, and keeps endpoints. Only the owner of the tables'
    ' can call it, and only in a database whose name contains the word "test".';
