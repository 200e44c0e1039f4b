//! Finds the endpoints that name only branches that none of their repositories has.

use std::collections::HashMap;

use serde_json::{Value, json};
use surehook_outbox::model::endpoint::Endpoint;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use super::scopes::{MATCHES, distinct_scopes, inclusions};

/// Of these endpoints with the full names of their branches, finds those whose repositories have other branches only.
/// Returns the full name of one such branch for each. A name that ends in a slash stands for the branches below it.
///
/// An empty repository shows nothing, and a mirror that has not been fetched may have any branch.
pub async fn with_other_branches(
    session: &impl Sql,
    endpoints: &[(&Endpoint, Vec<String>)],
) -> Result<HashMap<Uuid, String>, DatabaseError> {
    if endpoints.is_empty() {
        return Ok(HashMap::new());
    }
    let (ids, scopes) = distinct_scopes(&Vec::from_iter(endpoints.iter().map(|(endpoint, _)| *endpoint)));
    // One endpoint can have 65,536 pairs of a scope and a branch, so the database forms them.
    let wanted = Value::from_iter(endpoints.iter().map(|(endpoint, branches)| {
        let scope_ids = Vec::from_iter(inclusions(endpoint).filter_map(|scope| ids.get(&scope)));
        json!({ "id": endpoint.endpoint_id, "scope_ids": scope_ids, "branches": branches })
    }));
    statement!(FIND_OTHER_BRANCHES = include_str!("sql/branches.sql"), MATCHES);
    session.fetch_pairs(&FIND_OTHER_BRANCHES, &[&scopes, &wanted.to_string()]).await
}
