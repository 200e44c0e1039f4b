-- Without --schema, every role could call outbox_enqueue and outbox_enqueue_many, and needed privileges on the tables that
-- hold the secrets. Both now run as their owner, so EXECUTE goes to exactly those roles whose calls have succeeded.

DO $$
DECLARE
    enqueue regprocedure := 'outbox_enqueue(text, text, bytea, uuid, text, text)';
    enqueue_many regprocedure := 'outbox_enqueue_many(text[], text[], bytea[], uuid[], text[], text[], text[], text[], integer[], text[], text[], text[], bytea[])';
    signature regprocedure;
    producers regrole[];
    role_name text;
BEGIN
    IF obj_description('surehook_migrations'::regclass, 'pg_class') LIKE '%--schema%' THEN
        RETURN;
    END IF;

    -- The first one has called the second, whose grants must not change before they are read.
    FOREACH signature IN ARRAY ARRAY[enqueue, enqueue_many] LOOP
        CONTINUE WHEN (SELECT prosecdef FROM pg_proc WHERE oid = signature);

        WITH able AS (
            SELECT r.oid FROM pg_roles AS r, pg_proc AS f, pg_class AS events
             WHERE f.oid = signature AND events.oid = 'outbox_events'::regclass
               AND r.rolname !~ '^pg_' AND NOT pg_has_role(r.oid, f.proowner, 'USAGE')
               AND has_schema_privilege(r.oid, f.pronamespace, 'USAGE')
               AND has_function_privilege(r.oid, signature, 'EXECUTE')
               AND has_function_privilege(r.oid, enqueue_many, 'EXECUTE')
               AND has_any_column_privilege(r.oid, 'endpoints', 'SELECT')
               AND has_any_column_privilege(r.oid, 'outbox_lanes', 'UPDATE')
               AND has_any_column_privilege(r.oid, 'outbox_events', 'INSERT')
               AND has_any_column_privilege(r.oid, 'outbox_deliveries', 'INSERT')
               -- With row security, an insert also needs a policy.
               AND (NOT events.relrowsecurity OR r.rolbypassrls
                    OR EXISTS (SELECT FROM pg_policy AS p, unnest(p.polroles) AS subject
                                WHERE p.polrelid = events.oid AND p.polpermissive AND p.polcmd IN ('a', '*')
                                  AND (subject = 0 OR pg_has_role(r.oid, subject, 'USAGE'))))
        )
        -- A member of such a role gets no grant of its own, so that it loses access with its membership.
        SELECT coalesce(array_agg(a.oid::regrole), '{}') INTO producers FROM able AS a
         WHERE NOT EXISTS (SELECT FROM able AS g WHERE g.oid <> a.oid AND pg_has_role(a.oid, g.oid, 'USAGE'));

        -- For another role, REVOKE would only warn.
        IF NOT (SELECT pg_has_role(proowner, 'USAGE') FROM pg_proc WHERE oid = signature) THEN
            RAISE insufficient_privilege USING MESSAGE = format('must be owner of function %s', signature::regproc);
        END IF;

        -- EXECUTE alone has allowed nothing, and a role can have it from a grant for all functions.
        FOR role_name IN SELECT 'PUBLIC' UNION SELECT g.grantee FROM pg_proc AS f, outbox_list_grants(f.proacl) AS g
                                                WHERE f.oid = signature LOOP
            EXECUTE format('REVOKE EXECUTE ON FUNCTION %s FROM %s CASCADE', signature, role_name);
        END LOOP;
        FOREACH role_name IN ARRAY producers::text[] LOOP
            EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', signature, role_name);
        END LOOP;
    END LOOP;
END $$;
