-- Release 0.4.0 changed clone_url in payloads from the connection's address to the one that the forge lists, which an
-- internal CI server may not reach. Connections that come from 0.3.0 keep their address.
--
-- The set surehook_server shows whether 0.4.0 has run. A program cannot apply that set alone, and a run applies it after
-- this one, so it still has the state in which the last server left it.

ALTER TABLE forges
    ADD COLUMN clone_url_from text NOT NULL DEFAULT 'forge' CHECK (clone_url_from IN ('forge', 'connection')),
    ADD COLUMN retained_settings jsonb NOT NULL DEFAULT '{}' CHECK (jsonb_typeof(retained_settings) = 'object');
COMMENT ON COLUMN forges.clone_url_from IS 'The source of clone_url in payloads. forge: forge_identities.clone_url. connection: remotes.url.';
COMMENT ON COLUMN forges.retained_settings IS 'The values that an upgrade has set to keep the behavior of an earlier release, by column. A manifest that omits such a setting does not reset that value.';

DO $$
BEGIN
    IF NOT EXISTS (SELECT FROM forges) THEN
        RETURN;
    END IF;
    UPDATE forges
       SET clone_url_from = 'connection', retained_settings = '{"clone_url_from": "connection"}'
     WHERE NOT EXISTS (SELECT FROM surehook_migrations
                        WHERE component = 'surehook_server' AND name = '20261231_forge_name_case');
END $$;

COMMENT ON COLUMN build_alerts.shared_at IS 'Unused. Release 0.4.0 still reads it.';
