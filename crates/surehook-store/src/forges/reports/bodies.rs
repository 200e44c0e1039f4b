//! The forge's own bodies of an event, for the endpoints in its format.
//!
//! A body is passed on only if it has the id, name and URLs that a rendered one would have, or the URL from which
//! surehook fetches. That excludes a forged address, and respects a repository's overrides.

use std::collections::HashMap;

use jiff::Timestamp;
use surehook_core::model::forges::reports::ReportKind;
use surehook_core::model::forges::{ForgeKind, RepositoryFacts};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

use super::{parse_claims, parse_kind};
use crate::repositories::identity::{self, RepositoryIdentity};

const REPLACEMENTS_READ_MAX: usize = 200;

/// The forge of a repository whose connection passes its bodies on.
#[derive(Clone, Debug)]
pub struct BodySource {
    pub kind: ForgeKind,
    pub facts: RepositoryFacts,
    /// `None` if the repository overrides its URLs.
    fetch_url: Option<String>,
}

/// The webhooks that the forge sent for an event, in the order of their arrival.
#[derive(Default)]
pub struct EventReports {
    pub verified: Vec<ReportedWebhook>,
    pub refused: Vec<RefusedBody>,
}

/// A forge's body that cannot be passed on.
pub struct RefusedBody {
    report_id: i64,
    pub kind: ReportKind,
    reason: String,
}

/// The latest webhook of a repository whose body surehook has replaced with its own.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
pub struct ReplacedBody {
    pub repository: String,
    /// When the webhook arrived.
    pub received_at: Timestamp,
    pub reason: String,
}

/// A webhook that the forge sent for an event.
pub struct ReportedWebhook {
    pub kind: ReportKind,
    /// `None` if it must be rendered.
    pub body: Option<Vec<u8>>,
}

pub async fn source(client: &impl Sql, repository_id: Uuid) -> Result<Option<BodySource>, DatabaseError> {
    statement!(
        FIND_BODY_SOURCE = "
        SELECT f.kind, coalesce(i.facts, '{}')::text AS facts,
               CASE WHEN r.web_url IS NULL AND r.clone_url IS NULL THEN m.url END AS fetch_url
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
          JOIN forges AS f USING (connection_id)
          LEFT JOIN forge_identities AS i USING (repository_id)
         WHERE m.repository_id = $1"
    );
    let Some(row) = client.fetch_optional(&FIND_BODY_SOURCE, &[&repository_id]).await? else { return Ok(None) };
    let facts = serde_json::from_str(row.try_get("facts")?).unwrap_or_default();
    let fetch_url = row.try_get("fetch_url")?;
    Ok(row.try_get::<_, &str>("kind")?.parse().ok().map(|kind| BodySource { kind, facts, fetch_url }))
}

/// The reports of an event, at most one of each kind.
pub async fn of_event(
    client: &impl Sql,
    event_id: Uuid,
    repository: &RepositoryIdentity,
    source: &BodySource,
) -> Result<EventReports, DatabaseError> {
    // The subquery picks the first report of each kind, preferably a verified one. It sorts large bodies as pointers.
    statement!(
        LIST_EVENT_REPORTS = "
        SELECT report_id, kind, is_verified, body, claims::text AS claims
          FROM (SELECT DISTINCT ON (kind) report_id, kind, is_verified, body, claims FROM forge_reports
                 WHERE event_id = $1 ORDER BY kind, is_verified DESC, report_id) AS chosen
         ORDER BY report_id"
    );
    let addresses = repository.addresses(source.fetch_url.as_deref());
    let mut reports = EventReports::default();
    for row in client.fetch_all(&LIST_EVENT_REPORTS, &[&event_id]).await? {
        let kind = parse_kind(row.try_get("kind")?)?;
        let is_verified: bool = row.try_get("is_verified")?;
        let reason = match row.try_get::<_, Option<&str>>("claims")?.map(parse_claims).transpose()? {
            _ if !is_verified => Some("it names a commit that the fetch did not find".to_owned()),
            None => Some("it exceeds a limit, has ambiguous fields, or comes from a system hook".to_owned()),
            Some(claims) => claims
                .foreign_value(addresses)
                .map(|value| format!("it has {value}, which differs from the listed or configured value")),
        };
        if is_verified {
            let body = if reason.is_none() { row.try_get("body")? } else { None };
            reports.verified.push(ReportedWebhook { kind, body });
        }
        if let Some(reason) = reason {
            reports.refused.push(RefusedBody { report_id: row.try_get("report_id")?, kind, reason });
        }
    }
    Ok(reports)
}

/// Records that an endpoint gets a rendered body in place of this one.
pub async fn record_replacement(client: &impl Sql, body: &RefusedBody) -> Result<(), DatabaseError> {
    statement!(
        RECORD_REPLACEMENT = "
        UPDATE forge_reports SET replaced_because = $2 WHERE report_id = $1 AND replaced_because IS NULL"
    );
    client.run(&RECORD_REPLACEMENT, &[&body.report_id, &body.reason]).await.map(drop)
}

/// The last replacement in each repository, among the latest of a connection.
pub async fn replacements(client: &impl Sql, connection_id: Uuid) -> Result<Vec<ReplacedBody>, DatabaseError> {
    statement!(
        LIST_REPLACEMENTS = "
        SELECT DISTINCT ON (r.name) r.name AS repository, p.received_at, p.replaced_because AS reason
          FROM (SELECT report_id, upstream_id, received_at, replaced_because FROM forge_reports
                 WHERE connection_id = $1 AND replaced_because IS NOT NULL
                 ORDER BY report_id DESC LIMIT {REPLACEMENTS_READ_MAX}) AS p
          JOIN remotes AS m ON m.connection_id = $1 AND m.upstream_id = p.upstream_id
          JOIN repositories AS r USING (repository_id)
         ORDER BY r.name, p.report_id DESC",
        REPLACEMENTS_READ_MAX
    );
    let rows = client.fetch_all(&LIST_REPLACEMENTS, &[&connection_id]).await?;
    rows.iter().map(|row| Ok(read_row!(row => ReplacedBody { repository, received_at, reason }))).collect()
}

/// The commits that the forge's push lists, by event and by each endpoint that gets that body.
pub async fn listed_commits(
    client: &impl Sql,
    repository_id: Uuid,
    event_ids: &[Uuid],
) -> Result<HashMap<(Uuid, Uuid), Vec<String>>, DatabaseError> {
    let mut listed = HashMap::new();
    let Some(BodySource { kind, fetch_url, .. }) = source(client, repository_id).await? else { return Ok(listed) };
    let Some(repository) = identity::resolve(client, repository_id).await? else { return Ok(listed) };
    // `OFFSET 0` hides the values from the planner, which would otherwise plan every call anew.
    statement!(
        READ_LISTED_COMMITS = "
        SELECT event_id, claims::text AS claims,
               ARRAY(SELECT s.endpoint_id
                       FROM (SELECT $2::uuid::text AS id, $3::text AS name OFFSET 0) AS given,
                            outbox_subscribed_endpoints('RepositoryPushed', given.id, given.name) AS s
                      WHERE s.format = $4) AS endpoint_ids
          FROM forge_reports
         WHERE event_id = ANY ($1) AND kind = 'push' AND is_verified AND claims IS NOT NULL"
    );
    let addresses = repository.addresses(fetch_url.as_deref());
    let rows =
        client.fetch_all(&READ_LISTED_COMMITS, &[&event_ids, &repository_id, &repository.name, &kind.as_str()]).await?;
    for row in rows {
        let claims = parse_claims(row.try_get("claims")?)?;
        let Some(commits) = claims.listed_commits.as_ref().filter(|_| claims.foreign_value(addresses).is_none()) else {
            continue;
        };
        for endpoint_id in row.try_get::<_, Vec<Uuid>>("endpoint_ids")? {
            listed.insert((row.try_get("event_id")?, endpoint_id), commits.clone());
        }
    }
    Ok(listed)
}
