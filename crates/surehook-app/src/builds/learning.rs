//! Records what each build or miss teaches about the updates that a CI server does not build.
//!
//! Call these before the build's new state is stored. A crash then repeats them, which changes nothing.

use surehook_core::model::builds::excuses::Excuses;
use surehook_core::model::builds::keys::{EventKeys, MissedUpdate};
use surehook_core::model::builds::{ExpectationState, Update};
use surehook_outbox::{Database, DatabaseError};
use surehook_store::builds::expected::ExpectedBuild;
use surehook_store::builds::{excuses, keys};

/// The update has a status of its own.
pub(super) async fn record_build(
    database: &Database,
    build: &ExpectedBuild,
    update: &Update,
) -> Result<(), DatabaseError> {
    // A rescue or a person can start a build in the middle of an outage.
    let is_unaided = build.expectation.state == ExpectationState::Expected && build.rescued_at.is_none();
    let known = excuses::of_repository(&database.session().await?, build.endpoint_id, build.push.repository_id).await?;
    if known.0.is_empty() && !is_unaided {
        return Ok(());
    }

    let keys = match keys::find_missed(database, build).await? {
        Some(missed) => missed.keys,
        None => keys::of_update(database, update, None).await?.head,
    };
    let learn = |excuses: &mut Excuses| {
        if is_unaided {
            excuses.record_build(&keys, build.push.pushed_at);
        } else {
            excuses.clear(&keys);
        }
    };

    // Most builds teach nothing, and then need no transaction.
    let mut learned = known.clone();
    learn(&mut learned);
    if learned == known { Ok(()) } else { excuses::change(database, build, learn).await }
}

/// The build is overdue, but a poll may have combined its push with one that was built.
pub(super) async fn record_earlier_build(
    database: &Database,
    build: &ExpectedBuild,
    keys: &EventKeys,
) -> Result<(), DatabaseError> {
    let Some(built) = &keys.built_earlier else { return Ok(()) };
    excuses::change(database, build, |excuses| excuses.record_build(built, build.push.pushed_at)).await
}

/// The build becomes missing without having started.
pub(super) async fn record_miss(
    database: &Database,
    build: &ExpectedBuild,
    missed: &MissedUpdate,
) -> Result<(), DatabaseError> {
    keys::save_missed(database, build, missed).await?;
    excuses::change(database, build, |excuses| excuses.record_miss(&missed.keys, build.push.pushed_at)).await
}
