-- A grant of one exact name applied to the next repository with that name. It now ends when its hosted repository is
-- deleted, and returns if that is undeleted. Triggers also cover the previous release during a rolling upgrade.

CREATE TABLE token_ended_grants (
    repository_id uuid NOT NULL REFERENCES repositories ON DELETE CASCADE,
    token_id uuid NOT NULL REFERENCES tokens ON DELETE CASCADE,
    access text NOT NULL CHECK (access IN ('push', 'read', 'view', 'status')),
    is_inherited boolean NOT NULL,
    PRIMARY KEY (repository_id, token_id, access)
);
COMMENT ON TABLE token_ended_grants IS 'The grants that named a hosted repository when it was deleted. They permit nothing.';
COMMENT ON COLUMN token_ended_grants.repository_id IS 'The deleted repository, whose undeletion restores the grant.';
COMMENT ON COLUMN token_ended_grants.token_id IS 'The token.';
COMMENT ON COLUMN token_ended_grants.access IS 'push, read, view or status.';
COMMENT ON COLUMN token_ended_grants.is_inherited IS 'The repository came under the grant by a rename, so the grant follows it to no other name.';

CREATE FUNCTION surehook_end_grants() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE FUNCTION surehook_restore_grants() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';

-- A creation that fails is deleted too, and must leave the grants to the next attempt.
CREATE TRIGGER repositories_end_grants AFTER UPDATE OF state ON repositories FOR EACH ROW
    WHEN (NEW.origin = 'hosted' AND NEW.state = 'deleting' AND OLD.state NOT IN ('creating', 'deleting'))
    EXECUTE FUNCTION surehook_end_grants();
CREATE TRIGGER repositories_restore_grants AFTER UPDATE OF state ON repositories FOR EACH ROW
    WHEN (OLD.state IN ('deleting', 'deleted') AND NEW.state NOT IN ('deleting', 'deleted'))
    EXECUTE FUNCTION surehook_restore_grants();

-- End the grants of the repositories that are already deleted. A grant stays if another repository has had the name
-- since, because it may be in use there, or if its token was created after the deletion.
WITH last_holders AS (
    SELECT DISTINCT ON (name) repository_id, name, origin, state, updated_at
      FROM repositories ORDER BY name, state IN ('deleted', 'detached'), updated_at DESC
), ending AS (
    SELECT r.repository_id, r.name, t.token_id
      FROM last_holders AS r JOIN tokens AS t ON t.created_at < r.updated_at
     WHERE r.origin = 'hosted' AND r.state IN ('deleting', 'deleted')
       AND NOT EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id)
), git_grants AS (
    DELETE FROM token_grants AS g USING ending AS e WHERE g.token_id = e.token_id AND g.repository = e.name
    RETURNING e.repository_id, g.token_id, g.access, (g.inherited_by = e.repository_id) IS TRUE AS is_inherited
), status_grants AS (
    DELETE FROM token_status_grants AS g USING ending AS e WHERE g.token_id = e.token_id AND g.repository = e.name
    RETURNING e.repository_id, g.token_id, (g.inherited_by = e.repository_id) IS TRUE AS is_inherited
)
INSERT INTO token_ended_grants (repository_id, token_id, access, is_inherited)
SELECT repository_id, token_id, access, is_inherited FROM git_grants
UNION ALL SELECT repository_id, token_id, 'status', is_inherited FROM status_grants;
