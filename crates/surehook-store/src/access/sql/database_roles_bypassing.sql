-- Lists the roles that can bypass a table's row security through its partitions, each with the statement that revokes
-- those grants. Policies apply only to the table that a query names. The grantee 0 is PUBLIC.
--
-- $1  The names of the tables.
WITH granted AS (
    SELECT DISTINCT c.oid::regclass::text AS name,
           CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
      FROM pg_class AS p JOIN pg_inherits AS i ON i.inhparent = p.oid JOIN pg_class AS c ON c.oid = i.inhrelid,
           aclexplode(c.relacl) AS a
     WHERE p.relnamespace = (SELECT relnamespace FROM pg_class WHERE oid = 'tokens'::regclass)
       AND p.relname = ANY ($1::text[]) AND p.relrowsecurity AND NOT c.relrowsecurity
       -- The table's policies do not limit these roles either.
       AND NOT EXISTS (SELECT FROM pg_roles AS r
                        WHERE r.oid = a.grantee AND (r.rolbypassrls OR pg_has_role(r.oid, p.relowner, 'USAGE')))
)
SELECT role, format('REVOKE ALL ON %s FROM %s;', string_agg(name, ', ' ORDER BY name), role)
  FROM granted GROUP BY role ORDER BY role
