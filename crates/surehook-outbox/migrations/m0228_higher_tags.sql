-- A tag stays outdated after the higher version that outdates it has expired.

ALTER TABLE outbox_kept_events
    ADD COLUMN higher_tag_delivery_id uuid,
    ADD COLUMN is_higher_tag_published boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN outbox_kept_events.higher_tag_delivery_id IS 'For a tag: the expired delivery of a later tag with a higher version, which outdates it.';
COMMENT ON COLUMN outbox_kept_events.is_higher_tag_published IS 'Whether that was delivered, rather than withheld.';
