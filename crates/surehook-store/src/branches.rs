//! Finds the endpoints that name only branches that none of their repositories has.

use std::collections::HashMap;

use serde_json::{Value, json};
use surehook_outbox::internal::endpoints::StoredEndpoint;
use surehook_outbox::{DatabaseError, Sql};
use uuid::Uuid;

use super::scopes::{MATCHES, distinct_scopes, inclusions};

/// For each scope and branch in `$2`: whether a repository may have the branch, and otherwise one that exists.
fn statement() -> String {
    format!(
        r"WITH {MATCHES}
    SELECT w.scope_id, w.branch, bool_or(p.may_exist), mode() WITHIN GROUP (ORDER BY CASE WHEN NOT p.may_exist THEN coalesce(
               (SELECT min(encode(f.ref, 'escape')) FROM repository_refs AS f
                 WHERE f.repository_id = m.repository_id AND f.ref IN ('refs/heads/main'::bytea, 'refs/heads/master'::bytea)
                   AND btrim(f.value, '\x00'::bytea) <> ''::bytea),
               (SELECT encode(f.ref, 'escape') FROM repository_refs AS f
                 WHERE f.repository_id = m.repository_id AND f.ref > 'refs/heads/'::bytea AND f.ref < 'refs/heads0'::bytea
                   AND btrim(f.value, '\x00'::bytea) <> ''::bytea ORDER BY f.ref LIMIT 1)) END)
      FROM (SELECT DISTINCT scope_id, branch FROM json_to_recordset($2::text::json) AS w (scope_id bigint, branch text)) AS w
      JOIN matches AS m USING (scope_id)
     CROSS JOIN convert_to(w.branch, 'UTF8') AS n
     CROSS JOIN LATERAL (
               SELECT EXISTS (SELECT FROM repository_refs AS f
                               WHERE f.repository_id = m.repository_id AND btrim(f.value, '\x00'::bytea) <> ''::bytea
                                 AND f.ref BETWEEN n AND CASE WHEN right(w.branch, 1) = '/' THEN n || '\xff'::bytea ELSE n END)
                      OR EXISTS (SELECT FROM remotes AS r WHERE r.repository_id = m.repository_id AND NOT r.is_cloned)
               OFFSET 0) AS p (may_exist)
     GROUP BY w.scope_id, w.branch"
    )
}

/// Of these endpoints with the full names of their branches, finds those whose repositories have other branches only.
/// Returns the full name of one such branch for each. A name that ends in a slash stands for the branches below it.
///
/// An empty repository shows nothing, and a mirror that has not been fetched may have any branch.
pub async fn with_other_branches(
    session: &impl Sql,
    endpoints: &[(&StoredEndpoint, Vec<String>)],
) -> Result<HashMap<Uuid, String>, DatabaseError> {
    let (ids, scopes) = distinct_scopes(&Vec::from_iter(endpoints.iter().map(|(endpoint, _)| *endpoint)));
    let mut wanted = Vec::new();
    for (endpoint, branches) in endpoints {
        for scope_id in inclusions(endpoint).filter_map(|scope| ids.get(&scope)) {
            wanted.extend(branches.iter().map(|branch| (endpoint.endpoint_id, *scope_id, branch.as_str())));
        }
    }
    if wanted.is_empty() {
        return Ok(HashMap::new());
    }
    let pairs = Value::from_iter(wanted.iter().map(|(_, id, branch)| json!({ "scope_id": id, "branch": branch })));
    let rows = session.query(&statement(), &[&scopes, &pairs.to_string()]).await?;
    let mut by_pair = HashMap::new();
    for row in &rows {
        by_pair.insert((row.try_get::<_, i64>(0)?, row.try_get::<_, &str>(1)?), row);
    }
    let mut found = HashMap::new();
    let mut satisfied = Vec::new();
    for (endpoint_id, scope_id, branch) in wanted {
        let Some(row) = by_pair.get(&(scope_id, branch)) else { continue };
        if row.try_get(2)? {
            satisfied.push(endpoint_id);
        } else if let Some(other) = row.try_get::<_, Option<String>>(3)? {
            found.entry(endpoint_id).or_insert(other);
        }
    }
    for endpoint_id in satisfied {
        found.remove(&endpoint_id);
    }
    Ok(found)
}
