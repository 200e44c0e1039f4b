-- Lets the test set the clock of its database. Between two settings the clock runs at a hundredth of its speed, so that
-- times stay distinct, and a slow machine makes no retry due.
CREATE SCHEMA test_clock;
CREATE TABLE test_clock.state AS SELECT now() AS started_at, now() AS set_at, now() AS set_to;

CREATE FUNCTION test_clock.simulated(real_time timestamptz) RETURNS timestamptz STABLE LANGUAGE plpgsql
    AS 'BEGIN RETURN (SELECT set_to + (real_time - set_at) / 100 FROM test_clock.state); END';
CREATE FUNCTION test_clock.real_statement() RETURNS timestamptz STABLE LANGUAGE internal AS 'statement_timestamp';
CREATE FUNCTION test_clock.real_clock() RETURNS timestamptz VOLATILE LANGUAGE internal AS 'clock_timestamp';

CREATE OR REPLACE FUNCTION pg_catalog.now() RETURNS timestamptz STABLE
    RETURN test_clock.simulated(transaction_timestamp());
CREATE OR REPLACE FUNCTION pg_catalog.statement_timestamp() RETURNS timestamptz STABLE
    RETURN test_clock.simulated(test_clock.real_statement());
CREATE OR REPLACE FUNCTION pg_catalog.clock_timestamp() RETURNS timestamptz VOLATILE
    RETURN test_clock.simulated(test_clock.real_clock());

CREATE PROCEDURE test_clock.advance_to(seconds bigint) LANGUAGE sql AS $$
    UPDATE test_clock.state SET set_at = transaction_timestamp(), set_to = started_at + seconds * interval '1 second';
$$;
