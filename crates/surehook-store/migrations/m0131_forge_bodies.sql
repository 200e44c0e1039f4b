-- Gitea gives each of its webhooks the same body under another id, so an event was relayed once for each.

ALTER TABLE forge_hooks ADD COLUMN arrivals jsonb CHECK (jsonb_typeof(arrivals) = 'object');
COMMENT ON COLUMN forge_hooks.arrivals IS 'If the id is the hash of an event: how often the webhook at each level, such as repository or organization, has sent it.';
