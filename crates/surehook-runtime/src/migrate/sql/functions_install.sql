-- Creates or replaces the functions of a component's source files. Replacing a function keeps its owner and its grants.
DO $install$
DECLARE
    source text := :source;
    -- Unless it is listed, pg_temp is searched first, and a caller's temporary table would replace ours.
    pinned_path text := (SELECT format('%s, pg_temp', relnamespace::regnamespace) FROM pg_class
                          WHERE oid = 'surehook_migrations'::regclass);
    original_path text := current_setting('search_path');
    original_check text := current_setting('check_function_bodies');
    definition text;
BEGIN
    -- `SET search_path FROM CURRENT` stores this path in a function.
    PERFORM set_config('search_path', pinned_path, true);
    -- The check would lock the tables that a function uses, and reject a call of one that is defined further down.
    PERFORM set_config('check_function_bodies', 'off', true);

    FOREACH definition IN ARRAY regexp_split_to_array(source, '\n(?=CREATE OR REPLACE FUNCTION )') LOOP
        -- A function that belongs to another login must not stop the upgrade, unless it has to change.
        CONTINUE WHEN EXISTS (
            SELECT FROM pg_proc
             WHERE proname = substring(definition FROM '^CREATE OR REPLACE FUNCTION (\w+)')::name
               AND pg_function_is_visible(oid) AND NOT pg_has_role(proowner, 'USAGE')
               AND strpos(definition, '$' || prosrc || '$') > 0
               AND ('search_path=' || pinned_path = ANY (proconfig) OR definition NOT LIKE '%search_path FROM CURRENT%')
               AND (proacl IS NOT NULL OR NOT prosecdef));
        EXECUTE definition;
    END LOOP;

    PERFORM set_config('search_path', original_path, true);
    PERFORM set_config('check_function_bodies', original_check, true);
END $install$;
