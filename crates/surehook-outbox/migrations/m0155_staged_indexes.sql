-- Keeps the statements that look up staged events by id on the primary key.
--
-- The id is also the second column of these two indexes. For a table that was nearly empty when it was analyzed,
-- PostgreSQL could prefer one of them, and then scan all of it for each event of a backlog.
--
-- The conditions are always true, but only a query that compares the first column implies them. The queries by key and
-- by name do so, also those of earlier releases.

DROP INDEX outbox_staged_events_by_key;
CREATE INDEX outbox_staged_events_by_key ON outbox_staged_events (ordering_key COLLATE "C", staged_id)
    WHERE ordering_key IS NOT NULL;

DROP INDEX outbox_staged_events_by_name;
CREATE INDEX outbox_staged_events_by_name ON outbox_staged_events (aggregate_name COLLATE "C", staged_id)
    WHERE aggregate_name IS NOT NULL;
