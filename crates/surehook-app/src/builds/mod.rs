//! Compares the builds that endpoints expect with the statuses that CI servers report.
//!
//! The rules are in core's `model/builds`. These files gather their facts and carry out their decisions:
//!
//! - Statuses arrive through `statuses`, or `reader` copies them from a forge when `forge` finds a read due. `relayed`
//!   records what a forge's webhook means for builds.
//! - `checker` turns deliveries into expected builds and applies the deadlines, with facts from `heads`, `queues` and
//!   `declines`. `overdue` carries out the verdict on a late build.
//! - `learning` records which updates are not built. `dismissal` dismisses missing builds, and corrects that record.
//! - `rescue` sends a withheld webhook unless `evidence` speaks against it. `redelivery` prepares it.
//! - `survey` reads existing heads for precedents, and `recording` records what builds each update. `check/` compares
//!   existing heads with an endpoint's settings.
//! - `view` has a build's current state. `missing_facts`, `built_elsewhere` and `without_ci` explain a missing one.
//!
//! [`crate::pushes`] lists builds with their results.

mod built_elsewhere;
mod check;
mod checker;
mod declines;
mod dismissal;
mod evidence;
mod forge;
mod heads;
mod learning;
pub(crate) mod missing_facts;
mod overdue;
pub(crate) mod queues;
mod reader;
mod recording;
mod redelivery;
mod relayed;
mod rescue;
pub mod statuses;
mod survey;
mod view;
pub(crate) mod without_ci;

pub use surehook_core::model::builds::ExpectationState;
use surehook_core::model::builds::precedent::Precedents;
use surehook_core::model::builds::pull_request::ExpectedPullRequests;
use surehook_core::model::builds::{ANY_CONTEXT, BuildTarget, Reports, UsualCi};
use surehook_outbox::internal::endpoints::{BuildDeadline, SendMode};
use surehook_outbox::{Database, DatabaseError};
use surehook_store::builds::{facts, precedents, records};
use uuid::Uuid;

pub use self::check::{BuildCheck, CheckExtent, CheckProgress, check, check_to_extent};
pub use self::checker::Checker;
pub(crate) use self::dismissal::offers_remembering;
pub use self::dismissal::{DismissBuilds, DismissedBuilds, ForgetExcuses, ForgottenExcuses, dismiss, forget};
pub use self::forge::read_forges;
pub(crate) use self::forge::refresh;
pub(crate) use self::reader::ExtraRead;
pub(crate) use self::redelivery::{former_name, prepare_redelivery};
pub(crate) use self::relayed::note_relayed;
pub(crate) use self::view::{BuildState, BuildView, Recipients, builds_of, missing_build_notes};

/// Reads the facts about these pushes to one ref, as the endpoint with this deadline sees them.
async fn read_reports(
    database: &Database,
    pushes: &[&BuildTarget],
    deadline: &BuildDeadline,
) -> Result<Reports, DatabaseError> {
    seen_by(database, facts::reports(database, pushes, None).await?, deadline).await
}

async fn seen_by(
    database: &Database,
    mut reports: Reports,
    deadline: &BuildDeadline,
) -> Result<Reports, DatabaseError> {
    reports.shares_builds = deadline.shares_builds;
    reports.has_own_webhook = deadline.send != SendMode::Always;
    if let Some(update) = reports.own.values().next().filter(|_| deadline.expects_only_usual) {
        let (precedents, usual_ci) = usual_builds(database, deadline, update.target.repository_id).await?;
        reports.precedents = Some(precedents);
        reports.usual_ci = usual_ci;
    }
    Ok(reports.for_endpoint(deadline.endpoint_id, &deadline.context))
}

/// The precedents that count for an endpoint that expects only usual builds, and the repository's usual CI server.
async fn usual_builds(
    database: &Database,
    deadline: &BuildDeadline,
    repository_id: Uuid,
) -> Result<(Precedents, UsualCi), DatabaseError> {
    let precedents = precedents::of_repository(database, repository_id).await?.matching(&deadline.context);
    if deadline.context != ANY_CONTEXT {
        return Ok((precedents, UsualCi::default()));
    }

    let record = records::find_summary(&database.session().await?, deadline.endpoint_id, repository_id).await?;
    let usual_ci = record.for_glob(ANY_CONTEXT).usual_ci().clone();
    Ok((usual_ci.own_precedents(precedents), usual_ci))
}

fn expected_pull_requests(deadline: &BuildDeadline) -> ExpectedPullRequests {
    deadline.pull_requests.parse().unwrap_or_default()
}
