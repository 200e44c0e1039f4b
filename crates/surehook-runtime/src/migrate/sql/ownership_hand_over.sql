-- Gives the installation's owner the objects of other roles, as far as this role may. Waiting for a table blocks its
-- users, so the first one that is in use ends the attempt. The newest come first, because nobody else can use those that
-- this transaction has created.
--
-- {FOREIGN_OBJECTS}  ownership_foreign_objects.sql
DO $$
DECLARE
    original text := current_setting('lock_timeout');
    command text;
BEGIN
    PERFORM set_config('lock_timeout', '100ms', true);
    FOR command IN SELECT f.repair FROM ({FOREIGN_OBJECTS}) AS f
                    WHERE f.is_stray AND pg_has_role(f.holder, 'USAGE') ORDER BY f.oid DESC LOOP
        BEGIN
            EXECUTE command;
        EXCEPTION
            WHEN lock_not_available OR deadlock_detected THEN EXIT;
            -- Another process can change or drop the object meanwhile.
            WHEN insufficient_privilege OR undefined_table OR internal_error THEN CONTINUE;
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', original, true);
END $$;
