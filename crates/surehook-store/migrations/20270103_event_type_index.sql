-- Lets the list of deliveries find a rare event type without reading the whole history.
--
-- Building the indexes blocks writes to events and deliveries until the migration commits. The conditions on
-- octet_length are always true, but only this list states them, so no worker's plan can use the indexes.

CREATE INDEX outbox_events_by_type ON outbox_events (event_type COLLATE "C", created_at)
    WHERE octet_length(event_type) > 0;

-- Most deliveries are created with their event, and are found through it. These are the others, such as replays.
CREATE INDEX outbox_deliveries_late_by_time ON outbox_deliveries (created_at)
    WHERE created_at <> event_created_at AND octet_length(aggregate_id) > 0;
