//! The `build_excuses` table: what each endpoint has learned about the updates that its CI server does not build.

use std::collections::BTreeMap;

use surehook_core::model::builds::UpdateClass;
use surehook_core::model::builds::excuses::{BUILDS_TO_PROVE, Excuses, MISSES_TO_EXCUSE, MissCount};
use surehook_core::model::builds::keys::{ChangeKey, UpdateKeys};
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::expected::ExpectedBuild;

/// The most keys that are listed for an endpoint.
const LISTED_MAX: u32 = 5_000;

pub(crate) async fn of_repository(
    client: &impl Sql,
    endpoint_id: Uuid,
    repository_id: Uuid,
) -> Result<Excuses, DatabaseError> {
    statement!(
        LIST_MISS_COUNTS = "
        SELECT kind, family, person, area, misses, has_uncounted_miss, lone_builds, pushed_at FROM build_excuses
         WHERE endpoint_id = $1 AND repository_id = $2"
    );
    let mut excuses = Excuses::default();
    for row in client.fetch_all(&LIST_MISS_COUNTS, &[&endpoint_id, &repository_id]).await? {
        if let Some(key) = read_key(&row)? {
            excuses.0.insert(key, read_row!(row => MissCount { misses, has_uncounted_miss, lone_builds, pushed_at }));
        }
    }
    Ok(excuses)
}

/// Applies a rule to the excuses of a build's endpoint and repository.
pub(crate) async fn change(
    database: &Database,
    build: &ExpectedBuild,
    rule: impl FnOnce(&mut Excuses),
) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    lock(&transaction, build.endpoint_id).await?;

    let before = of_repository(&transaction, build.endpoint_id, build.push.repository_id).await?;
    let mut after = before.clone();
    rule(&mut after);

    save_difference(&transaction, build, &before, &after).await?;
    transaction.commit().await?;
    Ok(())
}

/// An endpoint's newest excused keys, with one entry for each repository, class and person. Each has its repository's name.
pub(crate) async fn list(client: &impl Sql, endpoint_id: Uuid) -> Result<Vec<(String, UpdateKeys)>, DatabaseError> {
    statement!(
        LIST_EXCUSED_KEYS = "
        SELECT r.name AS repository, e.kind, e.family, e.person, e.area
          FROM build_excuses AS e JOIN repositories AS r USING (repository_id)
         WHERE e.endpoint_id = $1 AND e.misses >= $2 AND e.lone_builds < $3 AND r.state NOT IN ('deleted', 'detached')
         ORDER BY e.pushed_at DESC LIMIT {LISTED_MAX}",
        LISTED_MAX
    );
    let mut groups = BTreeMap::new();
    for row in client.fetch_all(&LIST_EXCUSED_KEYS, &[&endpoint_id, &MISSES_TO_EXCUSE, &BUILDS_TO_PROVE]).await? {
        let Some((class, key)) = read_key(&row)? else { continue };
        let repository: String = row.try_get("repository")?;
        let group = groups.entry((repository, class.clone(), key.person.clone()));
        group.or_insert(UpdateKeys::unknown(class)).keys.insert(key);
    }
    Ok(groups.into_iter().map(|((repository, ..), keys)| (repository, keys)).collect())
}

/// Deletes an endpoint's counts, or those of one repository, except for proven keys. Returns the number of entries that
/// [`list`] loses.
pub(crate) async fn forget(
    database: &Database,
    endpoint_id: Uuid,
    repository_id: Option<Uuid>,
) -> Result<i64, DatabaseError> {
    statement!(
        FORGET_EXCUSES = "
        WITH forgotten AS (
            DELETE FROM build_excuses
             WHERE endpoint_id = $1 AND ($2::uuid IS NULL OR repository_id = $2) AND lone_builds < $4
            RETURNING repository_id, kind, family, person, misses
        )
        SELECT count(DISTINCT (repository_id, kind, family, person)) FROM forgotten WHERE misses >= $3"
    );
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    lock(&transaction, endpoint_id).await?;

    let params: Params<'_> = &[&endpoint_id, &repository_id, &MISSES_TO_EXCUSE, &BUILDS_TO_PROVE];
    let row = transaction.fetch_one(&FORGET_EXCUSES, params).await?;
    transaction.commit().await?;
    Ok(row.try_get(0)?)
}

/// Deletes the counts whose repository is gone or whose endpoint is not listed.
pub(crate) async fn forget_others(database: &Database, endpoint_ids: &[Uuid]) -> Result<(), DatabaseError> {
    statement!(
        FORGET_OTHER_EXCUSES = "
        DELETE FROM build_excuses AS e USING repositories AS r
         WHERE r.repository_id = e.repository_id AND (e.endpoint_id <> ALL ($1) OR r.state IN ('deleted', 'detached'))"
    );
    database.session().await?.run(&FORGET_OTHER_EXCUSES, &[&endpoint_ids]).await.map(drop)
}

/// Keeps the deadline check from overwriting what an operator has just remembered or forgotten.
async fn lock(transaction: &impl Sql, endpoint_id: Uuid) -> Result<(), DatabaseError> {
    statement!(LOCK_EXCUSES = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))");
    transaction.run(&LOCK_EXCUSES, &[&format!("excuses of {endpoint_id}")]).await.map(drop)
}

async fn save_difference(
    client: &impl Sql,
    build: &ExpectedBuild,
    before: &Excuses,
    after: &Excuses,
) -> Result<(), DatabaseError> {
    statement!(
        DELETE_MISS_COUNT = "
        DELETE FROM build_excuses
         WHERE (endpoint_id, repository_id, kind, family, person, area) = ($1, $2, $3, $4, $5, $6)"
    );
    statement!(
        INSERT_MISS_COUNT = "
        INSERT INTO build_excuses (endpoint_id, repository_id, kind, family, person, area, misses, has_uncounted_miss,
                                   lone_builds, pushed_at)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)"
    );
    let endpoint_id = &build.endpoint_id;
    let repository_id = &build.push.repository_id;

    for ((class, key), _) in difference(before, after) {
        let (kind, family) = class.to_stored();
        client.run(&DELETE_MISS_COUNT, &[endpoint_id, repository_id, &kind, &family, &key.person, &key.area]).await?;
    }

    for ((class, key), MissCount { misses, has_uncounted_miss, lone_builds, pushed_at }) in difference(after, before) {
        let (kind, family) = class.to_stored();
        let params: Params<'_> = &[
            endpoint_id,
            repository_id,
            &kind,
            &family,
            &key.person,
            &key.area,
            misses,
            has_uncounted_miss,
            lone_builds,
            pushed_at,
        ];
        client.run(&INSERT_MISS_COUNT, params).await?;
    }
    Ok(())
}

/// The entries of `one` that `other` lacks, or has with another count.
fn difference<'a>(one: &'a Excuses, other: &Excuses) -> Vec<(&'a (UpdateClass, ChangeKey), &'a MissCount)> {
    one.0.iter().filter(|(key, count)| other.0.get(*key) != Some(*count)).collect()
}

/// `None` for a class of a later release.
fn read_key(row: &Row) -> Result<Option<(UpdateClass, ChangeKey)>, DatabaseError> {
    let key = read_row!(row => ChangeKey { person, area });
    Ok(UpdateClass::from_stored(row.try_get("kind")?, row.try_get("family")?).map(|class| (class, key)))
}
