-- A server of release 0.12.0 knows neither endpoints.require_status nor the ledgers. During a rolling upgrade, it must not
-- clear a commit that one of those may hold.

ALTER TABLE deployments ADD COLUMN proven_revision bigint, ADD COLUMN lacks_proof boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN deployments.lacks_proof IS 'The commit has passed, and is held for something else. No alert about its build covers that.';
COMMENT ON COLUMN deployments.proven_revision IS 'The revision of the last decision by a server that knows of required statuses. Release 0.12.0 does not set it.';

CREATE FUNCTION surehook_refuse_unproven_decision() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER deployments_unproven_decision BEFORE UPDATE OF state ON deployments FOR EACH ROW
    WHEN (NEW.state = 'cleared' AND NEW.commit_sha IS NOT NULL AND NEW.proven_revision IS DISTINCT FROM NEW.revision)
    EXECUTE FUNCTION surehook_refuse_unproven_decision();
