//! What the forge's runs must show, beyond a build that has passed, before its commit is deployed.
//!
//! | The build has passed, but | It waits | Afterwards |
//! |---|---|---|
//! | A job that ran every time follows a manual job of GitLab | Until the deadline for a result | Unconfirmed |
//! | A selected [follower](crate::model::builds::labels::followers) has failed | | Failed. Unconfirmed if it is unusual or early, because a pull request may have caused it |
//! | A usual follower is pending | Until the deadline for a result | Unconfirmed |
//! | A usual follower has no run | One start deadline | Unconfirmed |
//! | Its only run started before the build had ended, and may follow another commit | One start deadline | Passed |

use jiff::{SignedDuration, Timestamp};

use super::passed::{Judgment, Lack, judge};
use crate::model::builds::facts::update::Update;
use crate::model::builds::labels::roles::LabeledFacts;
use crate::model::builds::policy::default_result_within_s;
use crate::model::builds::usual::due::Due;

/// Like [`judge`], for an endpoint with `--send if-passed`.
pub fn judge_for_deployment<'a>(labeled: &'a LabeledFacts, update: &Update, due: &Due, now: Timestamp) -> Judgment<'a> {
    let judgment = judge(labeled, update, due, now);
    if !matches!(judgment, Judgment::Passed) {
        return judgment;
    }
    let Some(build) = labeled.build_of(update) else { return judgment };

    // A hold must end in an alert, even if builds have no deadline for their result.
    let start_s = labeled.policy.within_s();
    let result_s = labeled.policy.expect_result_within_s.unwrap_or(default_result_within_s(Some(start_s)));
    let wait = |names: Vec<String>, from: Timestamp, seconds: i32| {
        let until = from.checked_add(SignedDuration::from_secs(seconds.into())).unwrap_or(Timestamp::MAX);
        let lack = Lack::LaterJobs(names);
        if now < until { Judgment::Awaited(lack, until) } else { Judgment::Unconfirmed(lack) }
    };

    let followers = labeled.followers(update);
    for (id, follower) in &followers {
        let Some(failed) = follower.status.filter(|status| status.has_failed()) else { continue };
        if follower.is_early || !due.followers.contains_key(id) {
            return Judgment::Unconfirmed(Lack::Follower(failed.context.clone()));
        }
        return Judgment::Failed(failed);
    }
    if let Some(blocked) = labeled.blocked_jobs(&build, &labeled.absent_from(&build, due.clone())) {
        return wait(blocked.names, blocked.progressed_at, result_s);
    }

    let built_at = build.progress.status.created_at;
    for (id, workflow) in
        due.followers.iter().filter(|(id, workflow)| !labeled.is_retired(id, &workflow.name, workflow.last_run_at))
    {
        let names = vec![workflow.name.clone()];
        match followers.get(id) {
            None => return wait(names, built_at, start_s),
            Some(follower) if follower.is_pending() => return wait(names, follower.run.status.created_at, result_s),
            Some(follower) if follower.is_early => {
                if let awaited @ Judgment::Awaited(..) = wait(names, built_at, start_s) {
                    return awaited;
                }
            }
            Some(_) => {}
        }
    }
    Judgment::Passed
}
