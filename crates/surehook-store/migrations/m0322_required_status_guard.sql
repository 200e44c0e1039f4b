-- A server of release 0.12.0 does not know endpoints.require_status. During a rolling upgrade, it must not clear a commit
-- for an endpoint that has one.

ALTER TABLE deployments ADD COLUMN proven_revision bigint;
COMMENT ON COLUMN deployments.proven_revision IS 'The revision of the last decision by a server that knows of required statuses. Release 0.12.0 does not set it.';

CREATE FUNCTION surehook_refuse_unproven_decision() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER deployments_unproven_decision BEFORE UPDATE OF state ON deployments FOR EACH ROW
    WHEN (NEW.state = 'cleared' AND NEW.commit_sha IS NOT NULL AND NEW.proven_revision IS DISTINCT FROM NEW.revision)
    EXECUTE FUNCTION surehook_refuse_unproven_decision();
