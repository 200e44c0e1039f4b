-- Acts as the installation's owner for the rest of the transaction, if this role may, so that new objects belong to it.
--
-- {MAIN_TABLE}       The name of the main table, as text.
-- {NAMED_SCHEMA}     The name of the schema whose owner can get a new installation, as text, or NULL.
-- {FOREIGN_OBJECTS}  ownership_foreign_objects.sql
DO $$ BEGIN
    PERFORM set_config('role', pg_get_userbyid(home.owner), true)
       FROM (SELECT relowner, relnamespace FROM pg_class WHERE oid = to_regclass({MAIN_TABLE})
             UNION ALL
             -- The owner can read the secrets, so the schema must have been made for surehook. The owner of `public`,
             -- or of a schema with other tables, can be the application's role. A superuser is a member of every role.
             SELECT n.nspowner, n.oid FROM pg_namespace AS n
              WHERE n.nspname = {NAMED_SCHEMA} AND n.nspname <> 'public' AND n.nspowner <> 'pg_database_owner'::regrole
                AND NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = n.oid)
                AND NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)) AS home (owner, schema)
      WHERE pg_has_role(home.owner, 'USAGE')
        AND pg_has_role(session_user, home.owner,
                        CASE WHEN current_setting('server_version_num')::integer < 160000 THEN 'MEMBER' ELSE 'SET' END)
        AND has_schema_privilege(home.owner, home.schema, 'CREATE')
        -- A migration may have to change an object that this role can change, and the owner cannot.
        AND NOT EXISTS (SELECT FROM ({FOREIGN_OBJECTS}) AS f
                         WHERE pg_has_role(f.holder, 'USAGE') AND NOT pg_has_role(f.owner, f.holder, 'USAGE'));
END $$;
