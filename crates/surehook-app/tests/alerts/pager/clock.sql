-- Makes the clock of one test database adjustable. The planner inlines the replaced functions, also in column defaults.
CREATE SCHEMA test_clock;
CREATE TABLE test_clock.state AS SELECT now() AS started_at, interval '0' AS ahead;

CREATE FUNCTION test_clock.ahead() RETURNS interval STABLE LANGUAGE plpgsql
    AS 'BEGIN RETURN (SELECT ahead FROM test_clock.state); END';
CREATE FUNCTION test_clock.real_statement() RETURNS timestamptz STABLE LANGUAGE internal AS 'statement_timestamp';
CREATE FUNCTION test_clock.real_clock() RETURNS timestamptz VOLATILE LANGUAGE internal AS 'clock_timestamp';

CREATE OR REPLACE FUNCTION pg_catalog.now() RETURNS timestamptz STABLE
    RETURN transaction_timestamp() + test_clock.ahead();
CREATE OR REPLACE FUNCTION pg_catalog.statement_timestamp() RETURNS timestamptz STABLE
    RETURN test_clock.real_statement() + test_clock.ahead();
CREATE OR REPLACE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz VOLATILE
    RETURN test_clock.real_clock() + test_clock.ahead();

-- Advances the clock to this many seconds after the start. Neither that nor a slow machine counts as an outage.
CREATE PROCEDURE test_clock.advance_to(seconds bigint) LANGUAGE sql AS $$
    UPDATE test_clock.state SET ahead = greatest(ahead, started_at + seconds * interval '1 second' - transaction_timestamp());
    UPDATE alert_checks SET due_at = now() + interval '1 hour';
    UPDATE build_checks SET alive_at = now() + interval '1 hour';
$$;
