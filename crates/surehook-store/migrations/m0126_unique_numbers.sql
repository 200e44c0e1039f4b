-- Extends the outbox's checks of sequences to the server's tables, and finds the stored endpoints with a default scope.

-- A CI server can select its project by the number in a payload. Self-checks use the number 0 concurrently.
ALTER TABLE repositories ADD COLUMN duplicate_rank integer NOT NULL DEFAULT 0;
COMMENT ON COLUMN repositories.duplicate_rank IS 'Above 0 only if an older repository had the same number before numbers were unique. doctor reports it.';
UPDATE repositories AS r SET duplicate_rank = ranked.rank
  FROM (SELECT repository_id, row_number() OVER (PARTITION BY number ORDER BY created_at) - 1 AS rank FROM repositories) AS ranked
 WHERE ranked.rank > 0 AND r.repository_id = ranked.repository_id;
CREATE UNIQUE INDEX repositories_number_key ON repositories (number, duplicate_rank) WHERE number > 0;
CREATE INDEX repositories_duplicates ON repositories (number) WHERE duplicate_rank > 0;

CREATE TRIGGER check_sequence BEFORE INSERT ON repositories
    EXECUTE FUNCTION outbox_check_sequence('repositories_number_seq', 'number');
CREATE TRIGGER check_sequence BEFORE INSERT ON commit_statuses
    EXECUTE FUNCTION outbox_check_sequence('commit_statuses_status_id_seq', 'status_id');
CREATE TRIGGER check_sequence BEFORE INSERT ON forge_reports
    EXECUTE FUNCTION outbox_check_sequence('forge_reports_report_id_seq', 'report_id');
CREATE TRIGGER check_sequence BEFORE INSERT ON forge_waiting_events
    EXECUTE FUNCTION outbox_check_sequence('forge_waiting_events_waiting_id_seq', 'waiting_id');

-- Only the audit log shows whether OWNER/* was given. Without an entry, the scope counts as given and keeps its pushes.
-- An entry is written just before its endpoint is created.
UPDATE endpoints AS e SET has_default_scope = true
 WHERE e.aggregate_group = e.owner
   AND (SELECT NOT (a.details -> 'settings') ?| '{repository,repositories,aggregate_id}' FROM audit_log AS a
         WHERE left(a.target, 255) = e.name AND a.action = 'endpoint.create' AND a.outcome <> 'failed'
           AND a.occurred_at BETWEEN e.created_at - interval '1 hour' AND e.created_at
         ORDER BY a.occurred_at DESC LIMIT 1)
   AND NOT EXISTS (SELECT FROM audit_log AS a
                    WHERE left(a.target, 255) = e.name AND a.action = 'endpoint.update' AND a.outcome <> 'failed'
                      AND a.occurred_at > e.created_at AND a.details ->> 'repository' <> e.owner || '/*');
