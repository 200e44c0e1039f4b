-- Dashboard sessions are stored in the database, so that every node accepts them and they survive restarts.

CREATE TABLE dashboard_sessions (
    secret_hash bytea PRIMARY KEY CHECK (length(secret_hash) = 32),
    token_id uuid REFERENCES tokens ON DELETE CASCADE,
    notices text[] NOT NULL DEFAULT '{}',
    expires_at timestamptz NOT NULL
);
CREATE INDEX dashboard_sessions_token ON dashboard_sessions (token_id, expires_at);
CREATE INDEX dashboard_sessions_expiry ON dashboard_sessions (expires_at);

COMMENT ON TABLE dashboard_sessions IS 'Browsers that are signed in to the dashboard.';
COMMENT ON COLUMN dashboard_sessions.secret_hash IS 'SHA-256 of the cookie''s value.';
COMMENT ON COLUMN dashboard_sessions.token_id IS 'The token whose permissions apply. NULL: an administrator who used a sign-in link.';
COMMENT ON COLUMN dashboard_sessions.notices IS 'The result of the last action, then its warnings. The next page shows and clears them.';
COMMENT ON COLUMN dashboard_sessions.expires_at IS 'When the session ends. A later sign-in deletes the row.';

CREATE TABLE dashboard_links (
    code_hash bytea PRIMARY KEY CHECK (length(code_hash) = 32),
    expires_at timestamptz NOT NULL
);

COMMENT ON TABLE dashboard_links IS 'Unused one-time sign-in links.';
COMMENT ON COLUMN dashboard_links.code_hash IS 'SHA-256 of the code in the link.';
COMMENT ON COLUMN dashboard_links.expires_at IS 'When the link stops working. A later link deletes the row.';
