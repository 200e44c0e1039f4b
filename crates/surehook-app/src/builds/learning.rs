//! Stores what each build or miss teaches about the updates that a CI server does not build.

use surehook_core::model::builds::excuses::Excuses;
use surehook_core::model::builds::keys::UpdateKeys;
use surehook_core::model::builds::{Lesson, Update};
use surehook_runtime::{Database, DatabaseError};

use super::sql::expected::ExpectedBuild;
use super::sql::{excuses, keys};

/// Idempotent.
pub(super) async fn learn(
    database: &Database,
    build: &ExpectedBuild,
    update: &Update,
    lesson: &Lesson,
) -> Result<(), DatabaseError> {
    if let Some(missed) = lesson.missed() {
        keys::save_missed(database, build, missed).await?;
    }

    let known = excuses::of_repository(&database.session().await?, build.endpoint_id, build.push.repository_id).await?;
    if known.0.is_empty() && matches!(lesson, Lesson::BuiltLate) {
        return Ok(());
    }

    let keys = match lesson.keys() {
        Some(keys) => keys.clone(),
        None => keys_of(database, build, update).await?,
    };
    let teach = |excuses: &mut Excuses| lesson.teach(excuses, &keys, build.push.pushed_at);

    // Most builds teach nothing, and then need no transaction.
    let mut learned = known.clone();
    teach(&mut learned);
    if learned == known { Ok(()) } else { excuses::change(database, build, teach).await }
}

/// Those of a missed build outlast its event.
async fn keys_of(database: &Database, build: &ExpectedBuild, update: &Update) -> Result<UpdateKeys, DatabaseError> {
    match keys::find_missed(database, build).await? {
        Some(missed) => Ok(missed.keys),
        None => Ok(keys::of_update(database, update, None).await?.head),
    }
}
