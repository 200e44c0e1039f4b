//! Finds out whether any running process has a database role that can create and drop partitions.

use super::{DatabaseError, Sql, read_row};

/// The roles that cannot maintain partitions, while no process with another role does.
#[derive(Clone, Debug)]
pub struct MissingRole {
    /// Their names, separated by commas.
    pub roles: String,
    /// The statement that gives them what they lack.
    pub grant: String,
}

/// Whether the role named `w.role` can attach partitions to the table `c`, and create them in its schema.
macro_rules! can_maintain {
    () => {
        "(pg_has_role(to_regrole(quote_ident(w.role)), c.relowner, 'USAGE')
          AND has_schema_privilege(to_regrole(quote_ident(w.role)), c.relnamespace, 'CREATE'))"
    };
}

/// The caller's role counts if `$1`, or if no worker is running. A role that is not known is assumed to suffice. A
/// process without a worker checks the partitions every minute.
const MISSING: &str = concat!(
    "WITH running AS (
         SELECT role FROM outbox_workers WHERE heartbeat_at > now() - interval '15 s'
     ), roles AS (
         SELECT role FROM running UNION SELECT current_user WHERE $1 OR NOT EXISTS (SELECT FROM running)
     )
     SELECT string_agg(w.role, ', ' ORDER BY w.role) AS roles,
            format('GRANT %s TO %s;',
                   CASE WHEN bool_and(pg_has_role(to_regrole(quote_ident(w.role)), c.relowner, 'USAGE'))
                        THEN 'CREATE ON SCHEMA ' || c.relnamespace::regnamespace ELSE c.relowner::regrole::text END,
                   string_agg(quote_ident(w.role), ', ' ORDER BY w.role)) AS \"grant\"
       FROM roles AS w, pg_class AS c
      WHERE c.oid = 'outbox_events'::regclass
        AND NOT EXISTS (SELECT FROM outbox_retention WHERE partitions_checked_at > now() - interval '3 minutes')
      GROUP BY c.relowner, c.relnamespace
     HAVING bool_and(",
    can_maintain!(),
    " IS FALSE)"
);

/// Retention locks the row for as long as it copies a partition.
const NOTE_CHECK: &str = concat!(
    "UPDATE outbox_retention SET partitions_checked_at = now() FROM (SELECT current_user AS role) AS w, pg_class AS c
      WHERE EXISTS (SELECT FROM outbox_retention FOR UPDATE SKIP LOCKED) AND c.oid = 'outbox_events'::regclass AND ",
    can_maintain!()
);

/// Examines the running workers, or the caller's role if there are none.
pub async fn of_workers(client: &impl Sql) -> Result<Option<MissingRole>, DatabaseError> {
    missing(client, false).await
}

/// Examines the running workers together with the caller, whose own worker may not have registered yet.
pub(crate) async fn of_workers_and_caller(client: &impl Sql) -> Result<Option<MissingRole>, DatabaseError> {
    missing(client, true).await
}

/// Records that the caller maintains the partitions, if its role can. A process with a worker need not call this.
pub(crate) async fn note_check(client: &impl Sql) -> Result<(), DatabaseError> {
    client.execute(NOTE_CHECK, &[]).await.map(drop)
}

async fn missing(client: &impl Sql, includes_caller: bool) -> Result<Option<MissingRole>, DatabaseError> {
    let Some(row) = client.query_opt(MISSING, &[&includes_caller]).await? else { return Ok(None) };
    Ok(Some(read_row!(row => MissingRole { roles, grant })))
}

impl MissingRole {
    /// The problem and its consequence.
    pub fn problem(&self) -> String {
        format!(
            "the database role {} cannot create or drop partitions, and no running process can; events cannot be \
             recorded once the existing partitions run out",
            self.roles
        )
    }

    /// What an operator should do.
    pub fn remedy(&self) -> String {
        format!("Run a worker as the owner of the tables, or run as an administrator: {}", self.grant)
    }
}
