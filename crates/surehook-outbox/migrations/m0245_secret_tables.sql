-- ALTER DEFAULT PRIVILEGES, which is meant for an application's tables, let its roles read the endpoints' secrets.

CREATE FUNCTION outbox_revoke_default_privileges(tables regclass[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    item record;
BEGIN
    FOR item IN
        WITH held AS (
            SELECT c.oid, c.relowner, a.grantee,
                   EXISTS (SELECT FROM pg_default_acl AS d, aclexplode(d.defaclacl) AS e
                            WHERE d.defaclrole = c.relowner AND d.defaclobjtype = 'r'
                              AND d.defaclnamespace IN (0, c.relnamespace)
                              AND (e.grantee, e.privilege_type) = (a.grantee, a.privilege_type)) AS is_default
              FROM pg_class AS c, aclexplode(c.relacl) AS a
             WHERE coalesce(pg_partition_root(c.oid), c.oid::regclass) = ANY (tables) AND a.grantee <> c.relowner
        )
        SELECT h.oid::regclass AS name, CASE h.grantee WHEN 0 THEN 'PUBLIC' ELSE h.grantee::regrole::text END AS role
          FROM held AS h
         -- A worker needs the secrets, and must not stop during an upgrade.
         WHERE NOT EXISTS (SELECT FROM outbox_workers AS w JOIN pg_roles AS r ON r.rolname = w.role
                            WHERE NOT pg_has_role(r.oid, h.relowner, 'USAGE')
                              AND (h.grantee = 0 OR pg_has_role(r.oid, h.grantee, 'USAGE')))
         GROUP BY h.oid, h.grantee
        -- A role with further privileges has been given the table on purpose.
        HAVING bool_and(h.is_default)
    LOOP
        EXECUTE format('REVOKE ALL ON %s FROM %s CASCADE', item.name, item.role);
    END LOOP;
END $$;

SELECT outbox_revoke_default_privileges('{endpoints, outbox_bodies, outbox_dlq, outbox_status}');
