//! Finds the endpoints that name only branches that none of their repositories has.

use std::collections::HashMap;

use serde_json::{Value, json};
use surehook_outbox::internal::endpoints::StoredEndpoint;
use surehook_outbox::{DatabaseError, Sql};
use uuid::Uuid;

use super::scopes::{MATCHES, distinct_scopes, inclusions};

/// The endpoints in `$2` for which no repository may have one of their branches, each with a branch that exists. Each pair
/// of a scope and a branch is looked up once.
fn statement() -> String {
    format!(
        r"WITH {MATCHES},
    wanted AS MATERIALIZED (
        SELECT e.id, s.scope_id, b.branch, s.nth AS scope_nth, b.nth AS branch_nth
          FROM json_to_recordset($2::text::json) AS e (id uuid, scope_ids bigint[], branches text[]),
               unnest(e.scope_ids) WITH ORDINALITY AS s (scope_id, nth), unnest(e.branches) WITH ORDINALITY AS b (branch, nth)
         WHERE s.scope_id IN (SELECT scope_id FROM matches)),
    found AS MATERIALIZED (
    SELECT w.scope_id, w.branch, bool_or(p.may_exist) AS may_exist, mode() WITHIN GROUP (ORDER BY CASE WHEN NOT p.may_exist THEN coalesce(
               (SELECT min(encode(f.ref, 'escape')) FROM repository_refs AS f
                 WHERE f.repository_id = m.repository_id AND f.ref IN ('refs/heads/main'::bytea, 'refs/heads/master'::bytea)
                   AND btrim(f.value, '\x00'::bytea) <> ''::bytea),
               (SELECT encode(f.ref, 'escape') FROM repository_refs AS f
                 WHERE f.repository_id = m.repository_id AND f.ref > 'refs/heads/'::bytea AND f.ref < 'refs/heads0'::bytea
                   AND btrim(f.value, '\x00'::bytea) <> ''::bytea ORDER BY f.ref LIMIT 1)) END) AS other
      FROM (SELECT DISTINCT scope_id, branch FROM wanted) AS w
      JOIN matches AS m USING (scope_id)
     CROSS JOIN convert_to(w.branch, 'UTF8') AS n
     CROSS JOIN LATERAL (
               SELECT EXISTS (SELECT FROM repository_refs AS f
                               WHERE f.repository_id = m.repository_id AND btrim(f.value, '\x00'::bytea) <> ''::bytea
                                 AND f.ref BETWEEN n AND CASE WHEN right(w.branch, 1) = '/' THEN n || '\xff'::bytea ELSE n END)
                      OR EXISTS (SELECT FROM remotes AS r WHERE r.repository_id = m.repository_id AND NOT r.is_cloned)
               OFFSET 0) AS p (may_exist)
     GROUP BY w.scope_id, w.branch)
    SELECT id, (array_agg(other ORDER BY scope_nth, branch_nth) FILTER (WHERE other IS NOT NULL))[1]
      FROM wanted JOIN found USING (scope_id, branch)
     GROUP BY id HAVING NOT bool_or(may_exist) AND count(other) > 0"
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
    if endpoints.is_empty() {
        return Ok(HashMap::new());
    }
    let (ids, scopes) = distinct_scopes(&Vec::from_iter(endpoints.iter().map(|(endpoint, _)| *endpoint)));
    // One endpoint can have 65,536 pairs of a scope and a branch, so the database forms them.
    let wanted = Value::from_iter(endpoints.iter().map(|(endpoint, branches)| {
        let scope_ids = Vec::from_iter(inclusions(endpoint).filter_map(|scope| ids.get(&scope)));
        json!({ "id": endpoint.endpoint_id, "scope_ids": scope_ids, "branches": branches })
    }));
    let rows = session.query(&statement(), &[&scopes, &wanted.to_string()]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
