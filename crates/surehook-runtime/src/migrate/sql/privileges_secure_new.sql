-- Revokes the grants on every object that privileges_remember.sql has not noted in this transaction. Nobody else has seen
-- those objects, so their grants come from default privileges, directly or through a migration that reads them.
--
-- {OBJECTS}  privileges_objects.sql
DO $$
DECLARE
    earlier jsonb := coalesce(nullif(current_setting('surehook.earlier_objects', true), ''), '[]');
    worker_roles oid[] := '{}';
    command text;
BEGIN
    -- A receiver has no workers, and the first releases did not record their roles.
    IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('outbox_workers') AND attname = 'role') THEN
        worker_roles := ARRAY(SELECT r.oid FROM pg_roles AS r WHERE r.rolname IN (SELECT w.role FROM outbox_workers AS w));
    END IF;

    FOR command IN
        WITH present AS ({OBJECTS}),
        noted AS (SELECT kind, id, name, acl FROM jsonb_to_recordset(earlier) AS n (kind text, id text, name text, acl text)),
        created AS (SELECT kind, name, target, owner, acl FROM present WHERE id NOT IN (SELECT id FROM noted))
        SELECT c.command FROM (
            SELECT DISTINCT 1 AS step, format('REVOKE ALL ON %s %s FROM %s CASCADE', o.kind, o.target,
                       CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END) AS command
              FROM created AS o, aclexplode(o.acl) AS a
             -- The source of a function decides whether PUBLIC may call it.
             WHERE a.grantee <> o.owner AND NOT (o.kind = 'FUNCTION' AND a.grantee = 0)
               -- A worker must not stop during an upgrade.
               AND NOT EXISTS (SELECT FROM unnest(worker_roles) AS worker
                                WHERE NOT pg_has_role(worker, o.owner, 'USAGE')
                                  AND (a.grantee = 0 OR pg_has_role(worker, a.grantee, 'USAGE')))
            UNION ALL
            -- A function that was dropped and created again keeps its callers.
            SELECT 2, format('GRANT EXECUTE ON FUNCTION %s TO %s%s', o.target, a.grantee::regrole,
                             CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
              FROM created AS o JOIN noted AS n ON n.kind = o.kind AND n.name = o.name, aclexplode(n.acl::aclitem[]) AS a
             WHERE o.kind = 'FUNCTION' AND a.grantee NOT IN (0, o.owner) AND n.id NOT IN (SELECT id FROM present)
        ) AS c ORDER BY c.step
    LOOP
        EXECUTE command;
    END LOOP;
END $$;
