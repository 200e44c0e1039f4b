-- The details of an error can quote a row with secrets, and PostgreSQL logs them. A new embedded database omits them, but
-- one of an early release does not. An external server is left alone: its settings are its administrator's.

DO $$ BEGIN
    IF current_setting('cluster_name') = 'surehook' AND current_setting('listen_addresses') = ''
       AND current_setting('is_superuser')::boolean THEN
        EXECUTE format('ALTER DATABASE %I SET log_error_verbosity = terse', current_database());
    END IF;
END $$;
