//! Recognizes that the only build of a special branch's commit was made for another ref, such as a branch that somebody
//! started there. That build usually runs the tests, and does not deploy.
//!
//! For example, `main` always has `test` and `deploy`. Somebody starts `topic` at its head, which then gets only `test`.
//! If the CI server builds ordinary branches, that is taken for the build of `topic`. Otherwise `main` has skipped a job.
//!
//! These rules are frozen; the parent module says why.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::attribution::Attribution;
use super::rivals::count_builds;
use crate::model::builds::facts::checks::{Check, Dated, Progress};
use crate::model::builds::facts::context_glob::ContextGlob;
use crate::model::builds::facts::reporter::{has_tag_word, is_auxiliary};
use crate::model::builds::facts::sightings::{PUSHED_TOGETHER_WITHIN, SharedPush};
use crate::model::builds::facts::status::Trigger;
use crate::model::builds::facts::update::Update;

/// The other update for which all of `candidates` were reported. `all` are the statuses of the commit.
pub(super) fn owner<'a>(
    attribution: &Attribution<'_, 'a>,
    all: &[Dated<'a>],
    candidates: &[Dated<'a>],
) -> Option<&'a Update> {
    let Attribution { update, shared, policy, glob, .. } = *attribution;
    let own = shared.iter().find(|push| push.update.target.event_id == update.target.event_id)?;

    let candidates =
        Vec::from_iter(candidates.iter().filter(|dated| !is_auxiliary(&dated.report.status.context)).copied());
    if !update.class.is_special_branch() || attribution.has_pull_request() || candidates.iter().any(is_inconclusive) {
        return None;
    }

    let started_at = candidates.iter().map(|dated| dated.started_at).min()?;
    let causes = possible_causes(attribution, &candidates, started_at);

    // A tag whose build has its own contexts explains no status that fits the branch.
    let names_tag = names_tag_trigger(&candidates);
    let explained = causes.iter().filter(|other| !other.class.is_tag() || !names_tag).count();
    // The commit of a rollback or a fast-forward also has older builds, which none of these updates has started.
    let from = causes.iter().chain([&update]).map(|cause| cause.earliest_at).fold(started_at, Ord::min);
    let recent = Vec::from_iter(all.iter().filter(|dated| dated.started_at >= from).copied());
    if has_further_build(update, &causes, explained, &recent) {
        return None;
    }

    // A CI server whose contexts name the event reports all its workflows as soon as it has the webhook.
    let reports_at_once = candidates.iter().all(|dated| dated.report.trigger().is_some());
    let is_complete = reports_at_once || Progress::of(&candidates)?.has_passed();
    if is_complete && lacks_constant_context(own, glob, &candidates) {
        return causes.last().copied();
    }

    // The contexts do not show whose build it is, but the time of its start can.
    let is_late = reports_at_once && policy.has_own_webhook() && !update.is_directly_followed_by(started_at);
    causes.into_iter().find(|other| {
        has_prompted_build(other, update, started_at) || (is_late && other.is_directly_followed_by(started_at))
    })
}

/// The pushes to other refs that can have started the build which has reported `candidates`.
fn possible_causes<'a>(
    attribution: &Attribution<'_, 'a>,
    candidates: &[Dated<'a>],
    started_at: Timestamp,
) -> Vec<&'a Update> {
    let Attribution { update, shared, .. } = *attribution;
    let can_be_cause = |other: &&Update| {
        let is_named_tag = other.class.is_tag() && names_tag_trigger(candidates);
        let is_later = other.target.pushed_at >= update.target.pushed_at;
        other.target.ref_name != update.target.ref_name
            && other.earliest_at <= started_at
            && (!other.class.is_tag() || is_named_tag || has_prompted_build(other, update, started_at))
            && (attribution.is_usually_built(other) || (is_named_tag && is_later))
    };
    shared.iter().map(|push| &push.update).filter(can_be_cause).collect()
}

/// Whether `update` had no status for a long time, and got one as soon as `other` was pushed.
fn has_prompted_build(other: &Update, update: &Update, started_at: Timestamp) -> bool {
    started_at.duration_since(update.target.pushed_at) > PUSHED_TOGETHER_WITHIN
        && other.is_directly_followed_by(started_at)
}

fn names_tag_trigger(statuses: &[Dated<'_>]) -> bool {
    statuses.iter().any(|dated| dated.report.trigger() == Some(Trigger::Tag))
}

/// Whether the status belongs to a build that need not look like the branch's usual one.
fn is_inconclusive(dated: &Dated<'_>) -> bool {
    let report = dated.report;
    report.origin.branch.is_some() || report.is_manual() || report.status.awaits_approval()
}

/// Whether a check has run more often than the `explained` times that `causes` account for.
fn has_further_build(update: &Update, causes: &[&Update], explained: usize, recent: &[Dated<'_>]) -> bool {
    let mut checks: BTreeMap<Check<'_>, Vec<Dated<'_>>> = BTreeMap::new();
    for dated in recent.iter().filter(|dated| dated.report.fits(&update.class)) {
        checks.entry(dated.report.check()).or_default().push(*dated);
    }
    checks.values().any(|statuses| count_builds(statuses, causes, update) > explained)
}

/// Whether the statuses lack a context that the builds of the branch always have.
fn lacks_constant_context(own: &SharedPush, glob: &ContextGlob, statuses: &[Dated<'_>]) -> bool {
    let is_for_branch = |context: &&String| match Trigger::named_in(context) {
        _ if !glob.matches(context) => false,
        Some(trigger) => matches!(trigger, Trigger::Push | Trigger::Branch),
        None => !has_tag_word(context) && !is_auxiliary(context),
    };
    // Without recent builds, and after a head that the CI server has skipped, only the precedents show the contexts.
    let has_constant = own.constant_contexts.iter().any(|context| is_for_branch(&context));
    let expected = if has_constant { &own.constant_contexts } else { &own.precedent_contexts };

    let reported = Vec::from_iter(statuses.iter().map(|dated| dated.report.status.context.to_lowercase()));
    expected.iter().filter(is_for_branch).any(|context| !reported.contains(&context.to_lowercase()))
}
