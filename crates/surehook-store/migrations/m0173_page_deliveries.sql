-- Stores the delivery that the commands in a page refer to. Earlier releases read it from the page's text.

ALTER TABLE alert_pages ADD COLUMN delivery_id uuid;
COMMENT ON COLUMN alert_pages.delivery_id IS 'The delivery that its first steps name, if any.';
