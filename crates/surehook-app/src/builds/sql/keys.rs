//! Reads the keys of an update from its event, and keeps those of a missing build in `missed_build_keys`.

use std::collections::HashMap;

use surehook_core::model::builds::keys::{ChangeKey, EventKeys, MissedUpdate, UpdateKeys};
use surehook_core::model::builds::{Update, UpdateClass};
use surehook_forge::hooks::PullRequestHeading;
use surehook_outbox::store::operate::bodies::inspect_payloads;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, Sql, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::expected::ExpectedBuild;
use super::{events, pull_request_changes};

/// The keys are unknown if the event has expired. For `built_head`, see [`EventKeys::of_push`].
pub(crate) async fn of_update(
    database: &Database,
    update: &Update,
    built_head: Option<&str>,
) -> Result<EventKeys, DatabaseError> {
    let event_ids = [update.target.event_id];
    let mut keys = EventKeys::from(UpdateKeys::unknown(update.class.clone()));
    if !update.target.is_pull_request() {
        events::inspect_pushes(database, &event_ids, |_, _, push| keys = EventKeys::of_push(&push, built_head)).await?;
        return Ok(keys);
    }

    let paths = pull_request_changes::facts(database, &event_ids).await?.pop().and_then(|(_, facts)| facts.paths);
    inspect_payloads(database, &event_ids, |_, event| {
        let author = PullRequestHeading::read(event.payload).author;
        keys.head = UpdateKeys::of_pull_request(author.as_deref(), paths.as_deref());
    })
    .await?;
    Ok(keys)
}

/// Keeps the facts for as long as the build, unless none is known. Idempotent.
pub(crate) async fn save_missed(
    database: &Database,
    build: &ExpectedBuild,
    missed: &MissedUpdate,
) -> Result<(), DatabaseError> {
    statement!(
        INSERT_MISSED_KEYS = "
        INSERT INTO missed_build_keys (event_id, endpoint_id, kind, family, people, areas, unrecognized_contexts)
        SELECT event_id, endpoint_id, $3::text, $4::text, $5::text[], $6::text[], $7::text[] FROM expected_builds
         WHERE event_id = $1 AND endpoint_id = $2 AND cardinality($6::text[]) + cardinality($7::text[]) > 0
            ON CONFLICT DO NOTHING"
    );
    let MissedUpdate { keys, unrecognized_contexts } = missed;
    let (kind, family) = keys.class.to_stored();
    let people = Vec::from_iter(keys.keys.iter().map(|key| key.person.as_str()));
    let areas = Vec::from_iter(keys.keys.iter().map(|key| key.area.as_str()));

    let params: Params<'_> =
        &[&build.push.event_id, &build.endpoint_id, &kind, &family, &people, &areas, unrecognized_contexts];
    database.session().await?.run(&INSERT_MISSED_KEYS, params).await.map(drop)
}

/// The facts that [`save_missed`] has stored for a build.
pub(crate) async fn find_missed(
    client: &impl Sql,
    event_id: Uuid,
    endpoint_id: Uuid,
) -> Result<Option<MissedUpdate>, DatabaseError> {
    statement!(
        FIND_MISSED_KEYS = "
        SELECT kind, family, people, areas, unrecognized_contexts FROM missed_build_keys
         WHERE event_id = $1 AND endpoint_id = $2"
    );
    let row = client.fetch_optional(&FIND_MISSED_KEYS, &[&event_id, &endpoint_id]).await?;
    row.as_ref().map_or(Ok(None), read_missed)
}

/// The facts that [`save_missed`] has stored for these events, by event and endpoint.
pub(crate) async fn list_missed(
    database: &Database,
    event_ids: &[Uuid],
) -> Result<HashMap<(Uuid, Uuid), MissedUpdate>, DatabaseError> {
    statement!(
        LIST_MISSED_KEYS = "
        SELECT event_id, endpoint_id, kind, family, people, areas, unrecognized_contexts FROM missed_build_keys
         WHERE event_id = ANY ($1)"
    );
    let mut found = HashMap::new();
    if event_ids.is_empty() {
        return Ok(found);
    }

    for row in fetch_planned(Plan::Indexed, database, &LIST_MISSED_KEYS, &[&event_ids]).await? {
        if let Some(missed) = read_missed(&row)? {
            found.insert((row.try_get("event_id")?, row.try_get("endpoint_id")?), missed);
        }
    }
    Ok(found)
}

fn read_missed(row: &Row) -> Result<Option<MissedUpdate>, DatabaseError> {
    let Some(class) = UpdateClass::from_stored(row.try_get("kind")?, row.try_get("family")?) else { return Ok(None) };
    let people: Vec<String> = row.try_get("people")?;
    let areas: Vec<String> = row.try_get("areas")?;
    let keys = people.into_iter().zip(areas).map(|(person, area)| ChangeKey { person, area }).collect();

    let unrecognized_contexts = row.try_get("unrecognized_contexts")?;
    Ok(Some(MissedUpdate { keys: UpdateKeys { class, keys }, unrecognized_contexts }))
}
