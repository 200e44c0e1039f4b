//! Reads what has become of the builds that alerts have named.

use surehook_core::model::alerts::builds::{AlertedBuild, BuildOutcome, MissingRef};
use surehook_core::model::builds::ExpectationState;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use surehook_store::repositories::identity;
use uuid::Uuid;

use super::statuses::{self, read_state};
use super::unbuilt_heads::MISSING_BUILDS;
use super::{excuses, keys, records};

const MISSING_REFS_MAX: u32 = 20;

/// `None` if the build has expired.
pub(crate) async fn find(client: &impl Sql, build: &AlertedBuild) -> Result<Option<BuildOutcome>, DatabaseError> {
    statement!(
        FIND_OUTCOME = "
        SELECT state,
               CASE WHEN state <> 'finished' OR NOT is_late_result_doubtful
                    THEN deciding_status_id END AS deciding_status_id,
               (SELECT reason FROM build_endings AS e WHERE e.event_id = $1 AND e.endpoint_id = $2) AS reason
          FROM expected_builds WHERE event_id = $1 AND endpoint_id = $2
         UNION ALL
        SELECT state, deciding_status_id, ending FROM unbuilt_heads WHERE head_id = $1"
    );
    let Some(row) = client.fetch_optional(&FIND_OUTCOME, &[&build.event_id, &build.endpoint_id]).await? else {
        return Ok(None);
    };
    let state = read_state(&row)?;
    let ending = row.try_get::<_, Option<&str>>("reason")?.and_then(|reason| reason.parse().ok());

    let mut outcome = BuildOutcome { state, ending, status: None, link: None, is_learned: false };
    if state == ExpectationState::Missing {
        return Ok(Some(outcome));
    }
    if let Some(status_id) = row.try_get("deciding_status_id")? {
        outcome.status = statuses::find(client, status_id).await?;
    }
    if let Some(status) = &outcome.status {
        let home_page = identity::home_pages(client, &[build.repository_id]).await?.pop().and_then(|(_, url)| url);
        outcome.link = status.link_from(home_page.and_then(|url| url.parse().ok()).as_ref());
    }
    outcome.is_learned = is_learned(client, build).await?;
    Ok(Some(outcome))
}

/// The refs of these repositories that have a missing build at one of these endpoints, newest first.
pub(crate) async fn missing_refs(
    client: &impl Sql,
    endpoint_ids: &[Uuid],
    repository_ids: &[Uuid],
) -> Result<Vec<MissingRef>, DatabaseError> {
    statement!(
        LIST_MISSING_REFS = "
        SELECT r.name, b.ref FROM {MISSING_BUILDS} AS b JOIN repositories AS r USING (repository_id)
         WHERE b.endpoint_id = ANY ($1) AND b.repository_id = ANY ($2)
         GROUP BY r.name, b.ref ORDER BY max(b.delivered_at) DESC LIMIT {MISSING_REFS_MAX}",
        MISSING_BUILDS,
        MISSING_REFS_MAX
    );
    let mut refs = Vec::new();
    for row in client.fetch_all(&LIST_MISSING_REFS, &[&endpoint_ids, &repository_ids]).await? {
        let ref_name = String::from_utf8_lossy(row.try_get("ref")?).into_owned();
        refs.push(MissingRef { repository: row.try_get("name")?, ref_name });
    }
    Ok(refs)
}

/// Whether another update like this one would open no alert.
async fn is_learned(client: &impl Sql, build: &AlertedBuild) -> Result<bool, DatabaseError> {
    let Some(missed) = keys::find_missed(client, build.event_id, build.endpoint_id).await? else { return Ok(false) };
    if excuses::of_repository(client, build.endpoint_id, build.repository_id).await?.cover(&missed.keys) {
        return Ok(true);
    }

    let record = records::find_summary(client, build.endpoint_id, build.repository_id).await?;
    let accepted = &record.usual_ci().accepted;
    Ok(missed.unrecognized_contexts.iter().any(|context| accepted.contains(&context.to_lowercase())))
}
