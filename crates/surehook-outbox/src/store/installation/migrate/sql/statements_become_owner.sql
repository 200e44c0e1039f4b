-- If an administrator upgrades an installation, new objects still belong to its owner.
DO $$ BEGIN
    PERFORM set_config('role', pg_get_userbyid(l.relowner), true) FROM pg_class AS l
      WHERE l.oid = to_regclass('outbox_lanes') AND pg_has_role(l.relowner, 'USAGE')
        AND pg_has_role(session_user, l.relowner,
                        CASE WHEN current_setting('server_version_num')::integer < 160000 THEN 'MEMBER' ELSE 'SET' END)
        AND has_schema_privilege(l.relowner, l.relnamespace, 'CREATE')
        AND NOT EXISTS (SELECT FROM pg_class AS c WHERE c.relnamespace = l.relnamespace AND c.relowner <> l.relowner
                           AND c.relname ~ '^(outbox_.*|repositories|surehook_migrations)$');
END $$;
