//! The names of the references with which resources were last applied.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};

/// A setting whose value comes from a variable or a file.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct ReferenceUse {
    /// The kind and name of the resource.
    pub resource: String,
    pub key: String,
    pub source: String,
    /// The server that is sent the value, if any is.
    pub recipient: Option<String>,
}

/// The references of these resources.
pub async fn list(database: &Database, resources: &[String]) -> Result<Vec<ReferenceUse>, DatabaseError> {
    statement!(
        LIST_REFERENCES = "SELECT resource, key, source, recipient FROM manifest_references WHERE resource = ANY ($1)"
    );
    let rows = database.session().await?.fetch_all(&LIST_REFERENCES, &[&resources]).await?;
    rows.iter().map(|row| Ok(read_row!(row => ReferenceUse { resource, key, source, recipient }))).collect()
}

/// Replaces the references of these resources.
pub async fn replace(database: &Database, resources: &[String], uses: &[ReferenceUse]) -> Result<(), DatabaseError> {
    statement!(
        INSERT_REFERENCES = "
        INSERT INTO manifest_references (resource, key, source, recipient)
        SELECT n.resource, n.key, n.source, n.recipient
          FROM unnest($1::text[], $2::text[], $3::text[], $4::text[]) AS n (resource, key, source, recipient)"
    );
    let owners = Vec::from_iter(uses.iter().map(|used| &used.resource));
    let keys = Vec::from_iter(uses.iter().map(|used| &used.key));
    let sources = Vec::from_iter(uses.iter().map(|used| &used.source));
    let recipients = Vec::from_iter(uses.iter().map(|used| &used.recipient));
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    statement!(DELETE_REFERENCES = "DELETE FROM manifest_references WHERE resource = ANY ($1)");
    transaction.run(&DELETE_REFERENCES, &[&resources]).await?;
    transaction.run(&INSERT_REFERENCES, &[&owners, &keys, &sources, &recipients]).await?;
    transaction.commit().await
}
