//! The forge's own bodies of an event, for the endpoints in its format.
//!
//! A body is passed on only if it has the id, name and URLs that a rendered one would have, or the URL from which
//! surehook fetches. That excludes a forged address, and respects a repository's overrides.

use std::collections::HashMap;

use surehook_core::model::forge::{ForgeKind, RepositoryFacts};
use surehook_core::model::reports::ReportKind;
use surehook_outbox::store::{DatabaseError, Sql};
use uuid::Uuid;

use super::{parse_claims, parse_kind};
use crate::identity::{self, RepositoryIdentity};

/// The forge of a repository whose connection passes its bodies on.
#[derive(Clone, Debug)]
pub struct BodySource {
    pub kind: ForgeKind,
    pub facts: RepositoryFacts,
    /// `None` if the repository overrides its URLs.
    fetch_url: Option<String>,
}

/// A webhook that the forge sent for an event.
pub struct ReportedWebhook {
    pub kind: ReportKind,
    /// `None` if it must be rendered.
    pub body: Option<Vec<u8>>,
}

pub async fn source(client: &impl Sql, repository_id: Uuid) -> Result<Option<BodySource>, DatabaseError> {
    let sql = "
        SELECT f.kind, coalesce(i.facts, '{}')::text AS facts,
               CASE WHEN r.web_url IS NULL AND r.clone_url IS NULL THEN m.url END AS fetch_url
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
          JOIN forges AS f USING (connection_id)
          LEFT JOIN forge_identities AS i USING (repository_id)
         WHERE m.repository_id = $1 AND f.push_body_from = 'forge'";
    let Some(row) = client.query_opt(sql, &[&repository_id]).await? else { return Ok(None) };
    let facts = serde_json::from_str(row.try_get("facts")?).unwrap_or_default();
    let fetch_url = row.try_get("fetch_url")?;
    Ok(row.try_get::<_, &str>("kind")?.parse().ok().map(|kind| BodySource { kind, facts, fetch_url }))
}

/// The verified reports of an event in the order of their arrival, at most one of each kind.
pub async fn of_event(
    client: &impl Sql,
    event_id: Uuid,
    repository: &RepositoryIdentity,
    source: &BodySource,
) -> Result<Vec<ReportedWebhook>, DatabaseError> {
    let sql = "
        SELECT kind, body, claims::text AS claims FROM forge_reports
         WHERE report_id = ANY (ARRAY(
               SELECT min(report_id) FROM forge_reports WHERE event_id = $1 AND is_verified GROUP BY kind))
         ORDER BY report_id";
    let addresses = repository.addresses(source.fetch_url.as_deref());
    let mut webhooks = Vec::new();
    for row in client.query(sql, &[&event_id]).await? {
        let claims = row.try_get::<_, Option<&str>>("claims")?.map(parse_claims).transpose()?;
        let is_passed_on = claims.is_some_and(|claims| claims.describes(addresses));
        let body = if is_passed_on { row.try_get("body")? } else { None };
        webhooks.push(ReportedWebhook { kind: parse_kind(row.try_get("kind")?)?, body });
    }
    Ok(webhooks)
}

/// The commits that the forge's push lists, by event and by each endpoint that gets that body.
pub(crate) async fn listed_commits(
    client: &impl Sql,
    repository_id: Uuid,
    event_ids: &[Uuid],
) -> Result<HashMap<(Uuid, Uuid), Vec<String>>, DatabaseError> {
    let mut listed = HashMap::new();
    let Some(BodySource { kind, fetch_url, .. }) = source(client, repository_id).await? else { return Ok(listed) };
    let Some(repository) = identity::resolve(client, repository_id).await? else { return Ok(listed) };
    let sql = "
        SELECT event_id, claims::text AS claims,
               ARRAY(SELECT s.endpoint_id
                       FROM (SELECT $2::uuid::text AS id, $3::text AS name OFFSET 0) AS given,
                            outbox_subscribed_endpoints('RepositoryPushed', given.id, given.name) AS s
                      WHERE s.format = $4) AS endpoint_ids
          FROM forge_reports
         WHERE event_id = ANY ($1) AND kind = 'push' AND is_verified AND claims IS NOT NULL";
    let addresses = repository.addresses(fetch_url.as_deref());
    for row in client.query(sql, &[&event_ids, &repository_id, &repository.name, &kind.as_str()]).await? {
        let claims = parse_claims(row.try_get("claims")?)?;
        let Some(commits) = claims.listed_commits.as_ref().filter(|_| claims.describes(addresses)) else {
            continue;
        };
        for endpoint_id in row.try_get::<_, Vec<Uuid>>("endpoint_ids")? {
            listed.insert((row.try_get("event_id")?, endpoint_id), commits.clone());
        }
    }
    Ok(listed)
}
