//! Decides when the build of a push or pull request is missing. Pure.
//!
//! ```text
//! endpoint ─► policy ─┐
//! memories ─► usual ──┼─► labels ─► decision ─► the next state, the lessons and the deciding rule,
//! store ────► facts ──┘                         or the fact that is still needed
//! ```
//!
//! | Step | Module | Content |
//! |---|---|---|
//! | 1 | `facts` | Updates and statuses, as the store gathers them for any endpoint |
//! | 2 | `policy` | The endpoint's options about builds, and what follows from them |
//! | 3 | `usual` | What has been learned about a repository's CI servers |
//! | 4 | `labels` | The role and the owner of each status, and the evidence of a build that they give |
//! | 5 | `decision` | [`step`], the one sequence of the rules, and [`judge`], the one definition of "passed" |
//!
//! A module imports only those before it. The deadline check, the first check in [`sample`], the benchmark and [`show`]
//! all call [`step`]. [`unmatched`] notices a glob that matches no status.
//!
//! `tests/verdicts.txt` lists the verdict for each combination of statuses. Read its diff when you change a rule.
//! A new rule must also improve the figures of `benches/run alerts`, because each trades false pages for silent losses.

mod decision;
mod facts;
mod labels;
mod policy;
pub mod sample;
#[cfg(test)]
mod tests;
pub mod unmatched;
mod usual;

pub use self::decision::deadlines::{Expectation, ExpectationState};
pub use self::decision::deployable::judge_for_deployment;
pub use self::decision::lessons::Lesson;
pub use self::decision::passed::{Judgment, Lack, judge};
pub use self::decision::queue::{AwaitedBuild, QUEUE_WAIT_MAX, Queue, QueueEntry, QueuePlace};
pub use self::decision::rule::Rule;
pub use self::decision::shown::{BuildState, ShownBuild, is_decided_by_own_commit, show, update_to_judge};
pub use self::decision::step::{Decision, NeededFact, RequestedFacts, StoredBuild, UsualFacts, is_overdue, step};
pub use self::decision::{rescue, verdict};
pub use self::facts::ci_files::CiFile;
pub use self::facts::class::{UpdateClass, is_only_documentation};
pub use self::facts::context_glob::{ANY_CONTEXT, ContextGlob};
pub use self::facts::deployed::DeployedCommit;
pub use self::facts::ending::Ending;
pub use self::facts::gathered::BuildFacts;
pub use self::facts::history::{History, Sequel};
pub use self::facts::reporter::{CiKind, INCIDENTAL_EVENTS};
pub use self::facts::sightings::{PUSHED_TOGETHER_WITHIN, SharedPush, Sighting, SightingKind};
pub use self::facts::status::Report;
pub use self::facts::update::{BuildTarget, SkipRequest, Update, UpdateKind, WORKFLOW_ACCOUNTS, short_ref_name};
pub use self::facts::{demand, keys, pull_request, status, triggers};
pub use self::labels::coverage::Coverage;
pub use self::labels::recorded::FormerHead;
pub(crate) use self::labels::results::OpenRun;
pub use self::labels::results::{CheckOutcome, CheckResult, UpdateResults};
pub use self::labels::roles::LabeledFacts;
pub use self::policy::{
    BuildPer, BuildPolicy, BuildPolicyChange, DEFAULT_WITHIN_S, ExpectedBuilds, build_options, default_result_within_s,
};
pub use self::usual::due::Due;
pub use self::usual::memories::UsualBuilds;
pub use self::usual::recorded_update::RecordedUpdate;
pub use self::usual::{actions, excuses, precedent, record, stops};
