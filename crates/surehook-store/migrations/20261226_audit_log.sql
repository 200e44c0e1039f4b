-- Records who changed what, from the command line, the API and the dashboard.
CREATE TABLE audit_log (
    audit_id    uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    occurred_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    actor       text NOT NULL,
    token_id    uuid,
    channel     text NOT NULL,
    action      text NOT NULL,
    target      text NOT NULL,
    details     jsonb NOT NULL,
    outcome     text NOT NULL DEFAULT 'started' CHECK (outcome IN ('started', 'succeeded', 'failed'))
);
CREATE INDEX audit_log_by_time ON audit_log (occurred_at, audit_id);
COMMENT ON TABLE audit_log IS 'Administrative actions. Each new entry deletes some expired ones.';
COMMENT ON COLUMN audit_log.audit_id IS 'Random.';
COMMENT ON COLUMN audit_log.occurred_at IS 'When the action started.';
COMMENT ON COLUMN audit_log.actor IS 'The note of the token, or USER@HOST for a local command.';
COMMENT ON COLUMN audit_log.token_id IS 'The token that authorized the action, if any.';
COMMENT ON COLUMN audit_log.channel IS 'cli, api, dashboard or server.';
COMMENT ON COLUMN audit_log.action IS 'NOUN.VERB, such as endpoint.pause.';
COMMENT ON COLUMN audit_log.target IS 'The name or id of the affected record.';
COMMENT ON COLUMN audit_log.details IS 'The options of the action, without secrets.';
COMMENT ON COLUMN audit_log.outcome IS 'Remains started if the process stopped before it could record the result.';
