-- Saves and restores the rows of all tables, so that each action starts from the same state. That is many times cheaper
-- than a new database, whose connections must plan every statement again.
--
-- The procedures are generated with one static statement for each table, whose plan PostgreSQL keeps.
CREATE SCHEMA savepoints;

DO $$
DECLARE
    name text;
    save text := '';
    restore text := '';
BEGIN
    FOR name IN SELECT relname FROM pg_class WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' LOOP
        EXECUTE format('CREATE TABLE savepoints.%1$I (savepoint text, saved public.%1$I)', name);
        save := save || format(
            'DELETE FROM savepoints.%1$I WHERE savepoint = $1;
             INSERT INTO savepoints.%1$I SELECT $1, whole_row FROM public.%1$I AS whole_row;', name);
        restore := restore || format(
            'DELETE FROM public.%1$I;
             INSERT INTO public.%1$I OVERRIDING SYSTEM VALUE
             SELECT (saved).* FROM savepoints.%1$I WHERE savepoint = $1;', name);
    END LOOP;

    EXECUTE format('CREATE PROCEDURE savepoints.save(text) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
                    AS %L', 'BEGIN ' || save || ' END');
    EXECUTE format('CREATE PROCEDURE savepoints.restore(text) LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan
                    AS %L', 'BEGIN ' || restore || ' END');
END $$;
