-- An open page that no present alert endpoint has received is sent again.

ALTER TABLE alert_pages ADD COLUMN recipients uuid[];
COMMENT ON COLUMN alert_pages.recipients IS 'The alert endpoints that its trigger was last enqueued for. NULL if that was not recorded; it is then not sent again.';

UPDATE alert_pages AS p
   SET recipients = ARRAY(SELECT endpoint_id FROM endpoints AS e
                           WHERE 'surehook.alert' = ANY (e.event_types) AND e.created_at <= p.opened_at)
 WHERE resolved_at IS NULL;
