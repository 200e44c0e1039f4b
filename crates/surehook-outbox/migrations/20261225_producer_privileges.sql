-- outbox_enqueue and outbox_enqueue_many are about to run with their owner's privileges, and PUBLIC loses EXECUTE on them.
-- Table privileges decided who could enqueue until now. This gives EXECUTE to exactly those roles.
DO $$
DECLARE
    is_upgrade boolean := EXISTS (SELECT FROM surehook_migrations WHERE component = 'outbox' AND applied_at <> now());
    entry record;
    producers oid[];
    grantee regrole;
BEGIN
    FOR entry IN SELECT oid::regprocedure AS signature, proowner, proacl FROM pg_proc WHERE oid IN (
        'outbox_enqueue(text, text, bytea, uuid, text, text)'::regprocedure,
        'outbox_enqueue_many(text[], text[], bytea[], uuid[], text[], text[], text[], text[], integer[], text[], text[], text[], bytea[])'::regprocedure)
    LOOP
        producers := ARRAY(SELECT oid FROM pg_roles
                            WHERE NOT rolsuper AND NOT starts_with(rolname, 'pg_')
                              AND has_any_column_privilege(oid, 'outbox_events', 'INSERT')
                              AND has_function_privilege(oid, entry.signature, 'EXECUTE')) || entry.proowner;
        -- A read-only role with EXECUTE ON ALL FUNCTIONS must not become a producer.
        FOR grantee IN SELECT a.grantee FROM aclexplode(entry.proacl) AS a
                        WHERE is_upgrade AND a.grantee <> 0 AND a.grantee <> ALL (producers) LOOP
            EXECUTE format('REVOKE EXECUTE ON FUNCTION %s FROM %s CASCADE', entry.signature, grantee);
        END LOOP;
        -- Members of a group get no grant of their own, so that leaving the group still ends their access.
        FOR grantee IN SELECT p FROM unnest(producers) AS p
                        WHERE NOT EXISTS (SELECT FROM unnest(producers) AS g WHERE g <> p AND pg_has_role(p, g, 'USAGE')) LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', entry.signature, grantee);
        END LOOP;
    END LOOP;
END $$;
