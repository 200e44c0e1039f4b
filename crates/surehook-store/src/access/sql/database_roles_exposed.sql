-- Lists the roles that have privileges on surehook's tables without needing them, each with the statements that revoke
-- those privileges. The grantee 0 is PUBLIC.
--
-- $1  The names of the tables.

-- The schema and the owner of the tables.
WITH home AS (SELECT relnamespace, relowner FROM pg_class WHERE oid = 'tokens'::regclass),
granted AS (
    -- The grants on the tables and their partitions, except to the current role and to members of the owner.
    SELECT c.oid::regclass::text AS name, c.relname, a.grantee,
           bool_or(a.privilege_type <> 'SELECT'
                   OR coalesce(pg_partition_root(c.oid), c.oid::regclass) IN (SELECT unnest(outbox_list_secret_tables())))
               AS is_sensitive
      FROM home JOIN pg_class AS c USING (relnamespace, relowner), aclexplode(c.relacl) AS a
     WHERE (SELECT relname FROM pg_class WHERE oid = coalesce(pg_partition_root(c.oid), c.oid)) = ANY ($1::text[])
       AND (a.grantee = 0
            OR NOT pg_has_role(a.grantee, c.relowner, 'MEMBER') AND a.grantee <> to_regrole(quote_ident(current_user)))
     GROUP BY c.oid, c.relname, a.grantee
), defaults AS (
    SELECT a.grantee FROM home
      JOIN pg_default_acl ON defaclrole = relowner AND defaclnamespace IN (0, relnamespace) AND defaclobjtype = 'r',
           aclexplode(defaclacl) AS a
)
SELECT role, format('REVOKE ALL ON %s FROM %s;', string_agg(name, ', ' ORDER BY name), role)
  FROM granted AS g, LATERAL (SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS role) AS r
 GROUP BY grantee, role
-- An application may have been granted the outbox's tables on purpose. So a role counts only if it is PUBLIC, if it can
-- reach the tokens, or if default privileges name it and it can change a table or read secrets.
HAVING grantee = 0 OR bool_or(relname = 'tokens') OR grantee IN (SELECT grantee FROM defaults) AND bool_or(is_sensitive)
 ORDER BY role
