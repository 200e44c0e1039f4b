-- A native alert endpoint got the notices about customers' endpoints, which must not page. It now gets only those that it
-- names. outbox_list_access_notices reads the time of this migration, to name the endpoints that have lost them.

COMMENT ON COLUMN endpoints.event_types IS
    'The subscribed event types, as names or globs. NULL: all except surehook.* events. A surehook.endpoint.* event must be named.';
