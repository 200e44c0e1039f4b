//! The name of the PostgreSQL schema that holds an installation.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::statement;
use crate::statements::Statement;

/// PostgreSQL truncates longer names.
const NAME_BYTES_MAX: usize = 63;

/// A case-sensitive schema name of ASCII letters, digits, `_` and `-`.
///
/// ```
/// use surehook_runtime::{ConnectionSettings, Database, Pooler};
///
/// let settings = ConnectionSettings::parse("postgres://db/shop")?.in_schema("surehook".parse()?);
/// let database = Database::connect_with(Pooler::None, settings, "shop", 4)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schema(Arc<str>);

/// Why a text is not a [`Schema`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SchemaError {
    /// It is empty, is too long, or has other characters.
    #[error("a schema name has 1 to {NAME_BYTES_MAX} ASCII letters, digits, underscores or hyphens")]
    Malformed,
    /// It belongs to PostgreSQL.
    #[error("information_schema and names that start with pg_ are reserved by PostgreSQL")]
    Reserved,
}

impl Schema {
    /// The name as a quoted SQL identifier.
    pub fn quoted(&self) -> String {
        format!("\"{self}\"")
    }
}

impl FromStr for Schema {
    type Err = SchemaError;

    fn from_str(name: &str) -> Result<Self, SchemaError> {
        // These characters need no escaping in identifiers, literals, comments or pg_dump patterns.
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'));
        if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(SchemaError::Malformed);
        }
        if name.starts_with("pg_") || name == "information_schema" {
            return Err(SchemaError::Reserved);
        }
        Ok(Self(name.into()))
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

statement! {
    /// Selects the schema for the rest of a session.
    pub(super) fn use_schema(schema: &Schema) = "SET SESSION search_path = {name};", name = schema.quoted();
    shapes = [use_schema(&Schema("public".into()))];
}

/// The two shapes of a statement that depends on whether a schema was chosen.
pub fn with_and_without_schema(build: fn(Option<&Schema>) -> Statement) -> [Statement; 2] {
    [build(Some(&Schema("public".into()))), build(None)]
}

/// The command that selects the schema for a `SESSION` or a `LOCAL` transaction. Empty without a schema.
pub(crate) fn set_search_path(scope: &str, schema: Option<&Schema>) -> String {
    schema.map(|schema| format!("SET {scope} search_path = {};", schema.quoted())).unwrap_or_default()
}
