-- Partitions got their table's grants, but not its policies, so a role could bypass row security by reading a partition.
-- They also lost the grants that an administrator had made on them. A new table now tells those from the copies.

CREATE TABLE outbox_partition_grants (
    partition text NOT NULL,
    grantee text NOT NULL,
    privilege text NOT NULL,
    is_copy boolean NOT NULL,
    PRIMARY KEY (partition, grantee, privilege)
);
COMMENT ON TABLE outbox_partition_grants IS 'Internal. The origin of each grant on a partition, which PostgreSQL does not record.';
COMMENT ON COLUMN outbox_partition_grants.partition IS 'The partition''s name in regclass format.';
COMMENT ON COLUMN outbox_partition_grants.grantee IS 'The role''s name in regrole format, or PUBLIC. It is text, so that a dump can be restored without the role.';
COMMENT ON COLUMN outbox_partition_grants.privilege IS 'The privilege, such as SELECT.';
COMMENT ON COLUMN outbox_partition_grants.is_copy IS 'Whether it follows the table''s grant. Otherwise it is an administrator''s, and stays.';

CREATE FUNCTION outbox_list_grants(acl aclitem[]) RETURNS TABLE (grantor oid, grantee text, privilege text)
LANGUAGE sql STABLE ROWS 10 AS $$
    SELECT a.grantor, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, a.privilege_type
      FROM aclexplode(acl) AS a WHERE a.grantee <> a.grantor
$$;
COMMENT ON FUNCTION outbox_list_grants IS 'Internal. The grants in an access control list, except the owner''s own.';

-- Release 0.10.0 has made copies without a record. If this transaction has created its function, it never ran here, and
-- every grant is an administrator's.
INSERT INTO outbox_partition_grants (partition, grantee, privilege, is_copy)
SELECT DISTINCT c.oid::regclass::text, held.grantee, held.privilege, true
  FROM pg_class AS p JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid
 CROSS JOIN LATERAL outbox_list_grants(c.relacl) AS held
  JOIN LATERAL outbox_list_grants(p.relacl) AS of_table USING (grantee, privilege)
 WHERE p.oid = ANY ('{outbox_events, outbox_bodies, outbox_deliveries, outbox_attempts}'::regclass[]::oid[])
   AND (SELECT xmin <> pg_current_xact_id()::xid FROM pg_proc WHERE oid = 'outbox_align_partition'::regproc);

CREATE OR REPLACE FUNCTION outbox_align_partition(child regclass, parent regclass) RETURNS void LANGUAGE plpgsql
SET lock_timeout = '100ms' AS $$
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

    FOR item IN
        WITH wanted AS (
            -- The table's policies do not apply to a query that names the partition. A role for backups is exempt from them.
            SELECT DISTINCT g.grantee, g.privilege, true AS is_wanted FROM pg_class AS c, outbox_list_grants(c.relacl) AS g
             WHERE c.oid = parent AND g.grantee <> owner::text
               AND (NOT c.relrowsecurity OR g.grantee IN (SELECT r.oid::regrole::text FROM pg_roles AS r WHERE r.rolbypassrls))
        ), held AS (
            SELECT g.grantee, g.privilege, true AS is_held FROM pg_class AS c, outbox_list_grants(c.relacl) AS g
             WHERE c.oid = child AND g.grantor = owner
        ), by_default AS (
            -- An administrator has asked for these on every new table.
            SELECT DISTINCT g.grantee, g.privilege, true AS is_default
              FROM pg_class AS c, pg_default_acl AS d, outbox_list_grants(d.defaclacl) AS g
             WHERE c.oid = child AND d.defaclrole = owner AND d.defaclobjtype = 'r'
               AND d.defaclnamespace IN (0, c.relnamespace)
        ), recorded AS (
            SELECT grantee, privilege, is_copy FROM outbox_partition_grants WHERE partition = child::text
        )
        SELECT grantee, privilege, is_copy, is_wanted IS TRUE AS is_wanted, is_held IS TRUE AS is_held,
               is_default IS TRUE AS is_default
          FROM wanted FULL JOIN held USING (grantee, privilege) FULL JOIN recorded USING (grantee, privilege)
          LEFT JOIN by_default USING (grantee, privilege)
    LOOP
        -- A grant without a record is an administrator's, unless the table has it too, as after GRANT ON ALL TABLES.
        -- Nobody has granted anything on a new partition, which has only the default privileges of its creator.
        follows_table := is_new OR NOT item.is_held OR coalesce(item.is_copy, item.is_wanted);

        IF follows_table AND NOT item.is_wanted AND NOT (item.is_held AND item.is_default) THEN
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
COMMENT ON FUNCTION outbox_align_partition IS 'Internal. Gives a partition the owner of its table, and its grants unless it has row security, if the caller''s role can. Grants that were made on the partition stay.';

CREATE FUNCTION outbox_align_partitions(parents regclass[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    child regclass;
    parent regclass;
BEGIN
    -- A worker with privileges on single tables can change no partition, and may not read the records.
    IF NOT (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = 'outbox_partition_grants'::regclass) THEN
        RETURN;
    END IF;
    DELETE FROM outbox_partition_grants WHERE partition NOT IN (SELECT p.partition FROM outbox_partitions AS p);

    -- A new grant on every partition comes from GRANT ON ALL TABLES, even if the table's own is revoked by now.
    INSERT INTO outbox_partition_grants (partition, grantee, privilege, is_copy)
    SELECT unnest(array_agg(DISTINCT c.oid::regclass::text)), g.grantee, g.privilege, true
      FROM pg_class AS p JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid,
           outbox_list_grants(c.relacl) AS g
     WHERE p.oid = ANY (parents::oid[]) AND NOT p.relrowsecurity
       AND NOT EXISTS (SELECT FROM outbox_partition_grants AS r
                        WHERE (r.partition, r.grantee, r.privilege) = (c.oid::regclass::text, g.grantee, g.privilege))
     GROUP BY p.oid, g.grantee, g.privilege
    HAVING count(DISTINCT c.oid) = (SELECT count(*) FROM pg_inherits WHERE inhparent = p.oid)
        ON CONFLICT DO NOTHING;

    -- Waiting to change an owner blocks inserts, so those partitions come last, and the first that is in use ends this
    -- call. The random order keeps it from ending every call.
    FOR child, parent IN
        SELECT c.oid, p.oid FROM pg_class AS p
          JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid
         WHERE p.oid = ANY (parents::oid[]) AND pg_has_role(c.relowner, 'USAGE')
           AND (c.relowner <> p.relowner OR p.relacl IS NOT NULL OR c.relacl IS NOT NULL)
         ORDER BY c.relowner <> p.relowner, random()
    LOOP
        BEGIN
            PERFORM outbox_align_partition(child, parent);
        EXCEPTION WHEN OTHERS THEN
            -- No failure here may undo the caller's work. The next call tries again, and `doctor` reports a wrong owner
            -- and a grant that bypasses row security.
            EXIT;
        END;
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox_align_partitions IS 'Internal. Calls outbox_align_partition for the partitions of these tables that have grants or another owner.';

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
COMMENT ON FUNCTION outbox_ensure_partitions IS 'Creates missing weekly partitions and returns their number. It also gives all partitions the owner of their tables, and the grants of those without row security.';

-- The copies that bypass row security must not wait for a worker.
SELECT outbox_align_partitions(array_agg(oid::regclass)) FROM pg_class
 WHERE oid = ANY ('{outbox_events, outbox_bodies, outbox_deliveries, outbox_attempts}'::regclass[]::oid[]) AND relrowsecurity;
