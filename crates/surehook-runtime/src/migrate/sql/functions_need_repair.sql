-- Whether a function has lost what the migrator gave it. After a schema rename, its search path has the old name. After
-- a restore without privileges, PUBLIC may call a function that runs as its owner.
--
-- $1  The names of the component's functions.
SELECT EXISTS (
    SELECT FROM pg_class AS history JOIN pg_proc AS p ON p.pronamespace = history.relnamespace
      LEFT JOIN LATERAL (SELECT setting FROM unnest(p.proconfig) AS setting WHERE setting LIKE 'search_path=%') AS path ON true
     WHERE history.oid = to_regclass('surehook_migrations') AND p.proname = ANY ($1::text[]::name[])
       AND (path.setting <> format('search_path=%s, pg_temp', p.pronamespace::regnamespace)
            OR p.prosecdef AND (p.proacl IS NULL OR path.setting IS NULL))
       -- One of two functions with the same name is the application's.
       AND NOT EXISTS (SELECT FROM pg_proc WHERE proname = p.proname AND pronamespace = p.pronamespace AND oid <> p.oid))
