-- Every connection now passes on the bodies of the forge's push webhooks. Release 0.11.0 still reads push_body_from.

UPDATE forges
   SET push_body_from = 'forge', retained_settings = retained_settings - 'push_body_from'
 WHERE push_body_from <> 'forge' OR retained_settings ? 'push_body_from';

COMMENT ON COLUMN forges.push_body_from IS 'Unused. Release 0.11.0 still reads it.';
COMMENT ON COLUMN forges.retained_settings IS 'The values that an upgrade has chosen, by column. apply refuses a manifest that omits such a key, and empties this column after one that has them all.';
