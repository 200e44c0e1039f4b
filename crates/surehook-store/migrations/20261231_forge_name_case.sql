-- Forges ignore the case of names, so the scopes of endpoints do the same for their repositories.

CREATE FUNCTION surehook_is_forge_name(repository_name text) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- A program can enqueue its own events with privileges on the outbox's tables alone.
    IF NOT (has_table_privilege('forges', 'SELECT') AND has_table_privilege('remotes', 'SELECT')
            AND has_table_privilege('repositories', 'SELECT')) THEN
        RETURN false;
    END IF;
    -- If two forges have an organization of this name, its case may be all that separates their endpoints.
    IF (SELECT count(DISTINCT f.url) FROM forges AS f
         WHERE starts_with(lower($1 COLLATE "C"), lower(f.org COLLATE "C") || '/')) <> 1 THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
         WHERE r.name = $1 AND r.state NOT IN ('deleted', 'detached') AND m.connection_id IS NULL);
END $$;
COMMENT ON FUNCTION surehook_is_forge_name IS 'Whether a name is in the organization of a forge connection, and no other kind of repository has it. Internal.';

CREATE OR REPLACE FUNCTION outbox_ignores_case(aggregate_name text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT strpos($1, '/') > 0 AND surehook_is_forge_name($1)
$$;
