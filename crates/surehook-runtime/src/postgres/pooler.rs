//! Support for transaction poolers. Parameter types are looked up once, so that statements can run unnamed.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::error::DatabaseError;
use super::schema::{Schema, set_search_path, with_and_without_schema};
use crate::statement;

/// The kind of connection pooler in front of PostgreSQL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pooler {
    /// No pooler, or one in session mode. Statements are prepared once per connection.
    #[default]
    None,
    /// A pooler in transaction mode (pgbouncer, pgcat, Supavisor): no statement outlives its transaction.
    Transaction,
}

/// The cache is cleared at this size, which only dynamically generated SQL can reach.
const CACHED_MAX: usize = 512;

type TypeCache = HashMap<Box<str>, Arc<[Type]>>;

/// The types of the parameters of each statement, shared by the sessions of a pool.
#[derive(Clone, Debug)]
pub(super) struct ParameterTypes {
    cache: Arc<Mutex<TypeCache>>,
    /// Where the statements' names are resolved.
    pub(crate) schema: Option<Schema>,
}

impl ParameterTypes {
    pub(crate) fn new(schema: Option<&Schema>) -> Self {
        Self { cache: Arc::default(), schema: schema.cloned() }
    }

    /// Pairs the parameters with their types, querying the server on first use of the statement.
    pub(super) async fn add_to<'p>(
        &self,
        client: &Client,
        sql: &str,
        params: &'p [&'p (dyn ToSql + Sync)],
    ) -> Result<Vec<(&'p (dyn ToSql + Sync), Type)>, DatabaseError> {
        if params.is_empty() {
            return Ok(Vec::new());
        }
        let known = self.cache.lock().get(sql).cloned();
        let types = match known {
            Some(types) => types,
            None => {
                let types = query_types(client, self.schema.as_ref(), sql).await?;
                let mut cache = self.cache.lock();
                if cache.len() >= CACHED_MAX {
                    cache.clear();
                }
                cache.insert(sql.into(), Arc::clone(&types));
                types
            }
        };
        if types.len() != params.len() {
            let wanted = types.len();
            let given = params.len();
            return Err(unsuitable(&format!("a statement expects {wanted} parameters and was given {given}"), sql));
        }
        Ok(params.iter().copied().zip(types.iter().cloned()).collect())
    }
}

/// Uses a single message, which runs as one transaction in one server process. The statement name is random, so it
/// cannot collide even if it is left behind.
#[expect(clippy::disallowed_methods, reason = "it must send a single message")]
async fn query_types(client: &Client, schema: Option<&Schema>, sql: &str) -> Result<Arc<[Type]>, DatabaseError> {
    let name = format!("surehook_{}", uuid::Uuid::new_v4().simple());
    // `sql` comes last, because an application's text may contain what looks like another placeholder.
    statement! {
        fn read_parameter_types(schema: Option<&Schema>, name: &str, sql: &str) = "
        {search_path}PREPARE {name} AS {sql};
        SELECT array_to_string(parameter_types::oid[], ' ') FROM pg_catalog.pg_prepared_statements
         WHERE name = '{name}';
        DEALLOCATE {name}",
            search_path = set_search_path("LOCAL", schema), name, sql;
        shapes = with_and_without_schema(|schema| read_parameter_types(schema, "example", "SELECT 1"));
    }
    let response = client.simple_query(read_parameter_types(schema, &name, sql).text()).await?;
    let oids = response.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    let oids = oids.ok_or_else(|| unsuitable("the server did not return the parameter types of a statement", sql))?;
    let type_of = |oid: &str| oid.parse().ok().and_then(Type::from_oid);
    let types: Option<Vec<Type>> = oids.split_whitespace().map(type_of).collect();
    types
        .map(Arc::from)
        .ok_or_else(|| unsuitable(&format!("a statement has parameters of unknown types ({oids})"), sql))
}

fn unsuitable(what: &str, sql: &str) -> DatabaseError {
    DatabaseError::Unsuitable(format!("{what}: {sql}"))
}
