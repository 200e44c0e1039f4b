-- Every template now escapes event data. Release 0.11.0 still reads template_safe, and renders the same with own-text.

UPDATE endpoints
   SET template_safe = 'own-text', retained_settings = retained_settings - 'template_safe'
 WHERE state <> 'removed' AND (template_safe <> 'own-text' OR retained_settings ? 'template_safe');

COMMENT ON COLUMN endpoints.template_safe IS 'Unused. Release 0.11.0 still reads it.';
COMMENT ON COLUMN endpoints.retained_settings IS 'The values that an upgrade has chosen, by column. apply refuses a manifest that omits such a key, and empties this column after one that has them all.';
