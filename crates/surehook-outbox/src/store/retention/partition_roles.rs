//! Finds out whether any running process has a database role that can create and drop partitions.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};

/// The roles that cannot maintain partitions, while no process with another role does.
#[derive(Clone, Debug)]
pub struct MissingRole {
    /// Their names, separated by commas.
    pub roles: String,
    /// The statement that gives them what they lack.
    pub grant: String,
}

/// Whether the role named `w.role` can attach partitions to the table `c`, and create them in its schema.
const CAN_MAINTAIN: &str = "
    (pg_has_role(to_regrole(quote_ident(w.role)), c.relowner, 'USAGE')
     AND has_schema_privilege(to_regrole(quote_ident(w.role)), c.relnamespace, 'CREATE'))";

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
    // Retention locks the row for as long as it copies a partition.
    statement!(
        NOTE_CHECK = "
        UPDATE outbox_retention SET partitions_checked_at = now()
          FROM (SELECT current_user AS role) AS w, pg_class AS c
         WHERE EXISTS (SELECT FROM outbox_retention FOR UPDATE SKIP LOCKED) AND c.oid = 'outbox_events'::regclass
           AND {CAN_MAINTAIN}",
        CAN_MAINTAIN
    );
    client.run(&NOTE_CHECK, &[]).await.map(drop)
}

async fn missing(client: &impl Sql, includes_caller: bool) -> Result<Option<MissingRole>, DatabaseError> {
    statement!(FIND_MISSING_ROLE = include_str!("sql/partition_roles_missing.sql"), CAN_MAINTAIN);
    let Some(row) = client.fetch_optional(&FIND_MISSING_ROLE, &[&includes_caller]).await? else { return Ok(None) };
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
