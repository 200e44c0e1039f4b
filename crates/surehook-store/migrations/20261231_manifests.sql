-- Two applies could interleave, and a manifest that still had a repository's old name took it off its endpoints.

CREATE TABLE manifest_lock (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    holder_id uuid NOT NULL,
    expires_at timestamptz NOT NULL
);

COMMENT ON TABLE manifest_lock IS 'Has one row while a manifest is being applied.';
COMMENT ON COLUMN manifest_lock.is_only_row IS 'Limits the table to one row.';
COMMENT ON COLUMN manifest_lock.holder_id IS 'Random for each apply.';
COMMENT ON COLUMN manifest_lock.expires_at IS 'After this time, another apply can take the lock. The holder extends it.';

CREATE TABLE repository_former_names (
    repository_id uuid NOT NULL REFERENCES repositories ON DELETE CASCADE,
    name text NOT NULL,
    PRIMARY KEY (repository_id, name)
);

COMMENT ON TABLE repository_former_names IS 'The names that repositories had before a rename, which a manifest may still use.';
COMMENT ON COLUMN repository_former_names.repository_id IS 'The renamed repository.';
COMMENT ON COLUMN repository_former_names.name IS 'A name that it had. Another repository may have it now.';

-- The audit log has earlier renames by name. Each repository's are traced back from its current name.
WITH RECURSIVE renames AS MATERIALIZED (
    SELECT target AS old_name, details ->> 'new_name' AS new_name, occurred_at
      FROM audit_log WHERE action = 'repository.rename' AND outcome = 'succeeded'
), history (repository_id, created_at, name, held_until) AS (
    SELECT repository_id, created_at, name, 'infinity'::timestamptz
      FROM repositories WHERE state NOT IN ('deleted', 'detached') AND name IN (SELECT new_name FROM renames)
    UNION ALL
    SELECT h.repository_id, h.created_at, latest.old_name, latest.occurred_at
      FROM history AS h,
           LATERAL (SELECT r.old_name, r.occurred_at FROM renames AS r
                     WHERE r.new_name = h.name AND r.occurred_at > h.created_at AND r.occurred_at < h.held_until
                     ORDER BY r.occurred_at DESC LIMIT 1) AS latest
)
INSERT INTO repository_former_names (repository_id, name)
SELECT DISTINCT repository_id, name FROM history WHERE held_until < 'infinity';
