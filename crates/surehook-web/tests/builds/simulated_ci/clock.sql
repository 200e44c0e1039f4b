-- Makes the clock of one test database follow the story. Real time only orders the events within one of its seconds, so
-- a seed has the same story on a slow machine.
CREATE SCHEMA test_clock;
CREATE TABLE test_clock.state AS
SELECT now() AS created_at, date_trunc('second', now()) + interval '1 second' AS started_at, interval '0' AS elapsed;

CREATE FUNCTION test_clock.at(real_time timestamptz) RETURNS timestamptz STABLE LANGUAGE plpgsql
    AS 'BEGIN RETURN (SELECT started_at + elapsed + (real_time - created_at) / 500 FROM test_clock.state); END';
CREATE FUNCTION test_clock.real_statement() RETURNS timestamptz STABLE LANGUAGE internal AS 'statement_timestamp';
CREATE FUNCTION test_clock.real_clock() RETURNS timestamptz VOLATILE LANGUAGE internal AS 'clock_timestamp';

CREATE OR REPLACE FUNCTION pg_catalog.now() RETURNS timestamptz STABLE
    RETURN test_clock.at(transaction_timestamp());
CREATE OR REPLACE FUNCTION pg_catalog.statement_timestamp() RETURNS timestamptz STABLE
    RETURN test_clock.at(test_clock.real_statement());
CREATE OR REPLACE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz VOLATILE
    RETURN test_clock.at(test_clock.real_clock());

-- Advances the clock to this many seconds after the start. That does not count as an outage.
CREATE PROCEDURE test_clock.advance_to(seconds bigint) LANGUAGE sql AS $$
    UPDATE test_clock.state SET elapsed = seconds * interval '1 second';
    UPDATE alert_checks SET due_at = now() + interval '1 hour';
    UPDATE build_checks SET alive_at = now() + interval '1 hour';
$$;
