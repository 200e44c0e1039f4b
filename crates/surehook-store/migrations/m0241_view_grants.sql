-- A view grant shows the results of a repository's pushes, but neither its code nor the payloads of its events.
--
-- These are not rows of token_grants, because release 0.11.0 takes any row there for permission to read payloads.

CREATE TABLE token_view_grants (
    token_id uuid NOT NULL REFERENCES tokens ON DELETE CASCADE,
    repository text NOT NULL CHECK (repository <> ''),
    inherited_by uuid,
    PRIMARY KEY (token_id, repository)
);
COMMENT ON TABLE token_view_grants IS 'The repositories whose results a token may view.';
COMMENT ON COLUMN token_view_grants.token_id IS 'The token.';
COMMENT ON COLUMN token_view_grants.repository IS 'A repository name, GROUP/* or *.';
COMMENT ON COLUMN token_view_grants.inherited_by IS 'As in token_grants.';
