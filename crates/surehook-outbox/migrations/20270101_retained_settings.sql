-- Release 0.4.0 changed what stored endpoints do. Those that come from an earlier release get settings that keep its behavior.
--
-- The set surehook_server shows which release that is. A program cannot apply that set alone, and a run applies it after
-- this one, so it still has the state in which the last server left it.

ALTER TABLE endpoints
    ADD COLUMN template_safe text NOT NULL DEFAULT 'own-text' CHECK (template_safe IN ('own-text', 'none', 'all')),
    ADD COLUMN retained_settings jsonb NOT NULL DEFAULT '{}' CHECK (jsonb_typeof(retained_settings) = 'object');
COMMENT ON COLUMN endpoints.template_safe IS 'The text that the filter safe exempts from escaping in a template: own-text, none or all.';
COMMENT ON COLUMN endpoints.retained_settings IS 'The values that an upgrade has set to keep the behavior of an earlier release, by column. A manifest that omits such a setting does not reset that value.';

DO $$
DECLARE
    applied text[];
    released_safe text;
BEGIN
    IF NOT EXISTS (SELECT FROM endpoints) THEN
        RETURN;
    END IF;
    applied := ARRAY(SELECT name FROM surehook_migrations WHERE component = 'surehook_server');
    IF '20261231_forge_name_case' = ANY (applied) THEN
        -- Release 0.4.0.
        RETURN;
    ELSIF '20261230_forge_encryption' = ANY (applied) THEN
        -- Release 0.3.0.
        released_safe := 'none';
    ELSIF '20261226_search' = ANY (applied) THEN
        -- Release 0.2.0.
        released_safe := 'all';
    ELSE
        -- Release 0.1.0, or an outbox without a server. Neither renders templates or expects statuses.
        RETURN;
    END IF;

    UPDATE endpoints
       SET expect_pull_requests = 'none', retained_settings = retained_settings || '{"expect_pull_requests": "none"}'
     WHERE expect_status IS NOT NULL;

    -- An encrypted URL template is stored as /***, and may use the filter too.
    UPDATE endpoints
       SET template_safe = released_safe,
           retained_settings = retained_settings || jsonb_build_object('template_safe', released_safe)
     WHERE format = 'template'
       AND (concat_ws(' ', routing #>> '{template,path}', routing #>> '{template,body}') ~ '\m(safe|autoescape)\M'
            OR routing #>> '{template,path}' = '/***');
END $$;
