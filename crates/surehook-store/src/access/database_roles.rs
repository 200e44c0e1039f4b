//! Finds the database roles that have privileges on surehook's tables without needing them, or own them by accident,
//! those that can publish, and those whose activity surehook cannot see.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};

/// Each such role, with the statements that revoke its privileges.
pub async fn exposed_roles(database: &Database) -> Result<Vec<(String, String)>, DatabaseError> {
    statement!(LIST_EXPOSED_ROLES = include_str!("sql/database_roles_exposed.sql"));
    database.session().await?.fetch_pairs(&LIST_EXPOSED_ROLES, &[&crate::table_names()]).await
}

/// The roles that were granted a function that publishes, other than its owner.
pub async fn producers(database: &Database) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_PRODUCERS = "
        SELECT DISTINCT g.grantee
          FROM pg_class AS home JOIN pg_proc AS p ON p.pronamespace = home.relnamespace, outbox_list_grants(p.proacl) AS g
         WHERE home.oid = 'outbox_lanes'::regclass AND p.prosecdef
           AND p.proname IN ('outbox_publish', 'outbox_enqueue', 'outbox_enqueue_many')
         ORDER BY 1"
    );
    database.session().await?.fetch_column(&LIST_PRODUCERS, &[]).await
}

/// The login that owns the whole installation, if it may be a rotated one: it is a member of the role that owns the schema
/// or database. Also returns the statements that give everything to `NEW_OWNER`. They name no real role, because that of
/// the database can be the application's.
pub async fn owning_login(database: &Database) -> Result<Option<(String, String)>, DatabaseError> {
    // The schema comes first, because a role can be given only the objects of a schema in which it may create them.
    statement!(
        FIND_OWNING_LOGIN = "
        SELECT c.relowner::regrole::text,
               format(CASE WHEN n.nspowner = c.relowner THEN 'ALTER SCHEMA %I OWNER TO NEW_OWNER; '
                           ELSE 'GRANT USAGE, CREATE ON SCHEMA %I TO NEW_OWNER; ' END, n.nspname)
                   || format('REASSIGN OWNED BY %s TO NEW_OWNER;', c.relowner::regrole)
          FROM pg_class AS c JOIN pg_roles AS r ON r.oid = c.relowner JOIN pg_namespace AS n ON n.oid = c.relnamespace
          JOIN pg_database AS d ON d.datname = current_database(),
               coalesce(nullif(nullif(n.nspowner, c.relowner), 'pg_database_owner'::regrole), d.datdba) AS home (owner)
         WHERE c.oid = to_regclass('repositories') AND r.rolcanlogin AND NOT r.rolsuper
           AND home.owner <> c.relowner AND pg_has_role(c.relowner, home.owner, 'USAGE')"
    );
    let row = database.session().await?.fetch_optional(&FIND_OWNING_LOGIN, &[]).await?;
    row.map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).transpose()
}

/// Up to five roles that are connected to this database, and whose transactions the current role cannot see. Also
/// returns the statement that shows them.
pub async fn hidden_roles(database: &Database) -> Result<Option<(String, String)>, DatabaseError> {
    // Background processes, such as autovacuum, have no role.
    statement!(
        FIND_HIDDEN_ROLES = "
        SELECT string_agg(name, ', ' ORDER BY name), format('GRANT pg_read_all_stats TO %I', current_user)
          FROM (SELECT DISTINCT usename::text AS name FROM pg_stat_activity
                 WHERE datname = current_database() AND usename IS NOT NULL AND query = '<insufficient privilege>'
                 ORDER BY name LIMIT 5) AS hidden
        HAVING count(*) > 0"
    );
    let row = database.session().await?.fetch_optional(&FIND_HIDDEN_ROLES, &[]).await?;
    row.map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).transpose()
}
