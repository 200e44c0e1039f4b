-- Lock everything that the pending migrations change before changing any of it, without causing a deadlock.
-- A waiting session looks for a deadlock only after deadlock_timeout, so an attempt gives up sooner and releases its locks.
DO $$
DECLARE
    wanted regclass[] := ARRAY(
        SELECT DISTINCT coalesce(i.indrelid, c.oid) FROM (VALUES
            :changed
        ) AS m (component, name, relations)
        JOIN pg_class AS c ON c.relname = ANY (m.relations) AND pg_table_is_visible(c.oid)
        LEFT JOIN pg_index AS i ON i.indexrelid = c.oid
        WHERE (m.component, m.name) NOT IN (SELECT component, name FROM surehook_migrations));
    budget interval := least(current_setting('deadlock_timeout')::interval, '1 s') / 2;
    original text := current_setting('lock_timeout');
    give_up_at timestamptz := clock_timestamp() + interval '15 min';
    attempt integer := 0;
    deadline timestamptz;
    wait interval;
    target regclass;
    member record;
BEGIN
    LOOP
        attempt := attempt + 1;
        BEGIN
            deadline := clock_timestamp() + budget;
            -- Waiting is safe while nothing is held. A long wait outlasts slow transactions, and makes autovacuum yield.
            wait := CASE WHEN attempt % 4 = 0 THEN least(attempt * interval '1 s', '30 s') ELSE budget END;
            FOREACH target IN ARRAY wanted LOOP
                FOR member IN SELECT oid::regclass AS name, relkind, relowner::regrole AS owner FROM pg_class
                               WHERE oid = target OR oid IN (SELECT inhrelid FROM pg_inherits WHERE inhparent = target)
                               ORDER BY oid <> target LOOP
                    -- After a long wait, surehook's own sessions have queued up and hold what is needed next. They retry.
                    FOR poll IN 1..CASE WHEN attempt % 4 = 0 AND wait <= '0' THEN 20 ELSE 0 END LOOP
                        PERFORM pg_stat_clear_snapshot();
                        PERFORM CASE WHEN a.application_name ~ '^surehook( |$)' AND a.usename = session_user
                                          -- A login that acts as the owner cannot cancel its own sessions.
                                          AND pg_has_role(a.usesysid, 'USAGE')
                                          AND cardinality(pg_blocking_pids(a.pid)) > 0 THEN pg_cancel_backend(a.pid) END
                           FROM pg_locks AS l JOIN pg_stat_activity AS a USING (pid)
                          WHERE l.relation = member.name::oid AND l.granted AND a.pid <> pg_backend_pid() AND a.datname = current_database();
                        EXIT WHEN NOT FOUND;
                        PERFORM pg_sleep(0.02);
                    END LOOP;
                    PERFORM set_config('lock_timeout', greatest(extract(epoch FROM wait) * 1000, 1)::integer::text, true);
                    -- LOCK would also lock the tables of a view.
                    EXECUTE format(CASE member.relkind WHEN 'v' THEN 'ALTER VIEW %s OWNER TO %s' ELSE 'LOCK TABLE ONLY %s' END,
                                   member.name, member.owner);
                    wait := deadline - clock_timestamp();
                END LOOP;
            END LOOP;
            EXIT;
        EXCEPTION WHEN lock_not_available OR deadlock_detected OR undefined_table THEN
            IF clock_timestamp() > give_up_at THEN
                RAISE lock_not_available USING MESSAGE = format('cannot upgrade the schema: %s has been in use for 15 minutes', target),
                    HINT = 'End the long transactions that use it, such as a dump, or stop the workers. Then try again.';
            END IF;
            -- Starting with the relation that was in use finds the order in which other sessions lock them.
            wanted := target || array_remove(wanted, target);
            PERFORM pg_sleep(0.1 + random() * least(attempt, 20) / 10);
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', original, true);
END $$;
