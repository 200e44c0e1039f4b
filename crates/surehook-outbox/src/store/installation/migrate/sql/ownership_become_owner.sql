-- Acts as the installation's owner for the rest of the transaction, if this role may, so that new objects belong to it.
--
-- {MAIN_TABLE}       The name of the main table, as text.
-- {MAY_BE_NEW}       Whether a new installation belongs to the owner of its schema.
-- {FOREIGN_OBJECTS}  ownership_foreign_objects.sql
DO $$ BEGIN
    PERFORM set_config('role', pg_get_userbyid(home.owner), true)
       FROM (SELECT relowner, relnamespace FROM pg_class WHERE oid = to_regclass({MAIN_TABLE})
             UNION ALL
             -- The owner of the database stands for that of a schema that is missing, or is `public`. A superuser is a
             -- member of every role, and that role can be the application's, which must not get the secrets.
             SELECT coalesce(nullif(n.nspowner, 'pg_database_owner'::regrole), d.datdba), n.oid
               FROM pg_database AS d LEFT JOIN pg_namespace AS n ON n.nspname = current_schema()
              WHERE d.datname = current_database() AND {MAY_BE_NEW} AND to_regclass('surehook_migrations') IS NULL
                AND NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)) AS home (owner, schema)
      WHERE pg_has_role(home.owner, 'USAGE')
        AND pg_has_role(session_user, home.owner,
                        CASE WHEN current_setting('server_version_num')::integer < 160000 THEN 'MEMBER' ELSE 'SET' END)
        AND has_schema_privilege(home.owner, home.schema, 'CREATE') IS NOT FALSE
        -- A migration may have to change an object that this role can change, and the owner cannot.
        AND NOT EXISTS (SELECT FROM ({FOREIGN_OBJECTS}) AS f
                         WHERE pg_has_role(f.holder, 'USAGE') AND NOT pg_has_role(f.owner, f.holder, 'USAGE'));
END $$;
