-- A partition belonged to the login that created it, so other logins could not dump it, and DROP OWNED removed it with
-- its rows. Partitions were also looked up by name, although a compacted one has another name.
--
-- Workers of the previous release call outbox_ensure_partitions every minute, and so repair their own partitions too.

CREATE FUNCTION outbox_align_partition(child regclass, parent regclass) RETURNS void LANGUAGE plpgsql
SET lock_timeout = '100ms' AS $$
DECLARE
    owner regrole := (SELECT relowner FROM pg_class WHERE oid = parent);
    command text;
BEGIN
    -- This also changes the owner of its indexes.
    IF (SELECT relowner <> owner FROM pg_class WHERE oid = child) THEN
        EXECUTE format('ALTER TABLE %s OWNER TO %s', child, owner);
    END IF;

    FOR command IN
        WITH wanted AS (
            SELECT a.grantee, a.privilege_type FROM pg_class AS c, aclexplode(c.relacl) AS a WHERE c.oid = parent
        ), held AS (
            SELECT a.grantee, a.privilege_type FROM pg_class AS c, aclexplode(c.relacl) AS a
             WHERE c.oid = child AND a.grantor = owner
        ), by_default AS (
            -- An administrator has asked for these on every new table.
            SELECT a.grantee, a.privilege_type FROM pg_class AS c, pg_default_acl AS d, aclexplode(d.defaclacl) AS a
             WHERE c.oid = child AND d.defaclrole = owner AND d.defaclobjtype = 'r'
               AND d.defaclnamespace IN (0, c.relnamespace)
        ), changes (template, grantee, privilege_type) AS (
            SELECT 'GRANT %s ON %s TO %s', * FROM (SELECT * FROM wanted EXCEPT SELECT * FROM held) AS missing
            UNION ALL
            SELECT 'REVOKE %s ON %s FROM %s CASCADE', *
              FROM (SELECT * FROM held EXCEPT SELECT * FROM wanted EXCEPT SELECT * FROM by_default) AS surplus
        )
        SELECT format(template, string_agg(privilege_type, ', '), child,
                      CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
          FROM changes WHERE grantee <> owner GROUP BY template, grantee
    LOOP
        EXECUTE command;
    END LOOP;
EXCEPTION WHEN insufficient_privilege THEN
    -- The partition works nevertheless, and `doctor` prints the statement for an administrator.
    RETURN;
END $$;
COMMENT ON FUNCTION outbox_align_partition IS 'Internal. Gives a partition the owner and the privileges of its table, if the caller''s role can.';

-- The view outbox_partitions parses printed bounds, which other date styles make ambiguous.
CREATE OR REPLACE FUNCTION outbox_ensure_partitions(weeks_ahead integer DEFAULT 8) RETURNS integer LANGUAGE plpgsql
SET lock_timeout = '5s' SET DateStyle = 'ISO' SET TimeZone = 'UTC' AS $$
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

    -- Step 1: fill the parts of each week that no partition covers. A default partition has no bounds.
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

    -- Step 2: align the partitions that differ from their table. Waiting for one blocks inserts, so the first that is in
    -- use ends this call. The random order keeps it from ending every call.
    FOR child, parent_table IN
        SELECT c.oid::regclass::text, p.oid FROM pg_class AS p
          JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid
         WHERE p.oid = ANY (parents::oid[]) AND pg_has_role(c.relowner, 'USAGE')
           AND (c.relowner <> p.relowner OR c.relacl IS DISTINCT FROM p.relacl)
         ORDER BY random()
    LOOP
        BEGIN
            PERFORM outbox_align_partition(child::regclass, parent_table);
        EXCEPTION WHEN OTHERS THEN
            -- No failure here may undo the new partitions. The next call tries again, and `doctor` reports a wrong owner.
            EXIT;
        END;
    END LOOP;
    RETURN made;
END $$;
COMMENT ON FUNCTION outbox_ensure_partitions IS 'Creates missing weekly partitions and returns their number. It also gives all partitions the owner and the privileges of their tables.';
