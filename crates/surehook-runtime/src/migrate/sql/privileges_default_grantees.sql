-- Finds the roles that default privileges gave access before release 0.13.0, and the statements that end it.
--
-- {OBJECTS}  privileges_objects.sql
--
-- PostgreSQL does not record where a grant comes from. But default privileges cover every object, including those that
-- nobody grants on their own. So a role counts if they name it, and it has the history table or the function that creates
-- partitions. Both are as old as the installation. The grantee 0 is PUBLIC.
--
-- Returns one row with the `roles` and the `statements`, which are NULL if there is no such role.
WITH home AS (
    SELECT relnamespace, relowner FROM pg_class WHERE oid = 'surehook_migrations'::regclass
), named AS (
    SELECT DISTINCT CASE d.defaclobjtype WHEN 'r' THEN 'TABLE' WHEN 'f' THEN 'FUNCTION' END AS kind, a.grantee
      FROM home JOIN pg_default_acl AS d
        ON d.defaclnamespace IN (0, home.relnamespace) AND pg_has_role(d.defaclrole, home.relowner, 'MEMBER'),
           aclexplode(d.defaclacl) AS a
     WHERE has_schema_privilege(a.grantee, home.relnamespace, 'USAGE')
       -- The roles of surehook's own processes need their access.
       AND (a.grantee = 0
            OR NOT pg_has_role(a.grantee, home.relowner, 'MEMBER') AND pg_get_userbyid(a.grantee) <> current_user
               AND NOT EXISTS (SELECT FROM outbox_workers AS w JOIN pg_roles AS r ON r.rolname = w.role
                                WHERE NOT pg_has_role(r.oid, home.relowner, 'USAGE') AND pg_has_role(r.oid, a.grantee, 'USAGE')))
), held AS (
    -- Everybody may call the other functions, which run as their caller.
    SELECT DISTINCT o.kind, o.name, o.target, a.grantee, o.name IN ('surehook_migrations', 'outbox_ensure_partitions') AS is_sign,
           EXISTS (SELECT FROM named AS n WHERE n.kind = o.kind AND n.grantee = a.grantee) AS is_named
      FROM ({OBJECTS}) AS o, aclexplode(o.acl) AS a
     WHERE o.kind <> 'FUNCTION' OR a.grantee <> 0 AND (o.is_definer OR o.name = 'outbox_ensure_partitions')
), revoked AS (
    SELECT h.kind, CASE h.grantee WHEN 0 THEN 'PUBLIC' ELSE h.grantee::regrole::text END AS role,
           string_agg(h.target, ', ' ORDER BY h.target) AS targets
      FROM held AS h
     WHERE h.grantee IN (SELECT grantee FROM held WHERE is_sign AND is_named)
       -- Privileges on the tables have also brought the functions that enqueue. Any other was granted on purpose.
       AND (h.kind <> 'FUNCTION' OR h.is_named OR starts_with(h.name, 'outbox_enqueue'))
     GROUP BY h.kind, h.grantee
)
SELECT (SELECT array_agg(DISTINCT role) FROM revoked) AS roles, string_agg(s.statement, ' ' ORDER BY s.statement) AS statements
  FROM (SELECT format('REVOKE ALL ON %s %s FROM %s CASCADE;', kind, targets, string_agg(role, ', ' ORDER BY role)) AS statement
          FROM revoked GROUP BY kind, targets) AS s
