//! Divides the statuses of one commit between refs that were pushed together, such as a branch and its tag.
//!
//! Each ref needs its own build, but most statuses name no ref. So the builds of each check are counted, and given out in
//! an assumed order: a branch first, then the tags. Where the order is in doubt, the update keeps its statuses.
//!
//! For example, `git push origin main v1.0` sets both refs to one commit, and the endpoint expects a build of each, so
//! they are *rivals*. The check `test`, which `main` usually has, passes once. That build goes to `main`, and `v1.0`
//! still awaits its own. A second build of `test` goes to the tag.
//!
//! These rules are frozen; the parent module says why.

use std::collections::{BTreeMap, HashMap, HashSet};

use jiff::Timestamp;
use uuid::Uuid;

use super::attribution::Attribution;
use crate::model::builds::facts::checks::{Check, Dated, results};
use crate::model::builds::facts::reporter::has_tag_word;
use crate::model::builds::facts::sightings::{SharedPush, are_pushed_together};
use crate::model::builds::facts::status::Trigger;
use crate::model::builds::facts::update::{Update, UpdateKind};

/// One update, and the pushes that compete with it for builds at one endpoint.
pub(super) struct Rivals<'u, 'a> {
    update: &'u Update,
    own: Option<&'a SharedPush>,
    others: Vec<&'a SharedPush>,
    endpoint_id: Uuid,
    /// The CI server is known to build the update and each of the others.
    are_all_usual: bool,
}

/// An update's statuses, after its rivals have taken theirs.
#[derive(Default)]
pub(super) struct Division<'a> {
    /// The statuses that name the update's ref, and those of the checks in which no rival gets a build before it.
    pub(super) uncontested: Vec<Dated<'a>>,
    /// The statuses that remain of the other checks, once the rivals have taken the first builds.
    pub(super) after_rivals: Vec<Dated<'a>>,
    /// A rival that has taken all statuses of a check.
    pub(super) taken_by: Option<&'a Update>,
}

impl<'u, 'a> Rivals<'u, 'a> {
    pub(super) fn new(attribution: &Attribution<'u, 'a>) -> Self {
        let Attribution { update, shared: pushes, policy, precedents, .. } = *attribution;
        let endpoint_id = policy.endpoint_id;

        // An update with a precedent loses no build to one that the CI server is not known to build.
        let is_as_likely = |other: &Update| {
            precedents.is_none_or(|precedents| precedents.has(&other.precedent_class()) && !other.skip.is_in_head())
        };
        let is_rival = |other: &&SharedPush| {
            other.update.target.ref_name != update.target.ref_name
                && other.expected_by.contains(&endpoint_id)
                && are_pushed_together(&other.update.target, &update.target)
                && competes_for_builds(&other.update, attribution)
                && competes_for_builds(update, attribution)
                && is_as_likely(&other.update)
        };

        let own = pushes.iter().find(|push| push.update.target.event_id == update.target.event_id);
        Self {
            update,
            own,
            others: pushes.iter().filter(is_rival).collect(),
            endpoint_id,
            are_all_usual: precedents.is_some(),
        }
    }

    /// `candidates` are those of `all` that are recent enough to be the update's. Both are in the order of their ids.
    pub(super) fn divide(&self, all: &[Dated<'a>], candidates: Vec<Dated<'a>>) -> Division<'a> {
        if self.others.is_empty() {
            return Division { uncontested: candidates, ..Division::default() };
        }

        let candidate_ids: HashSet<i64> = candidates.iter().map(|dated| dated.report.status.status_id).collect();
        let is_candidate = |dated: &Dated<'_>| candidate_ids.contains(&dated.report.status.status_id);
        let before_push = |dated: &&Dated<'_>| dated.report.status.created_at < self.update.target.pushed_at;
        let earlier = Vec::from_iter(all.iter().filter(before_push).filter(|dated| !is_candidate(dated)).copied());

        let mut division = Division::default();
        let mut checks: BTreeMap<Check<'a>, Vec<Dated<'a>>> = BTreeMap::new();
        for dated in candidates {
            match dated.report.origin.branch {
                Some(_) => division.uncontested.push(dated),
                None => checks.entry(dated.report.check()).or_default().push(dated),
            }
        }

        for (check, statuses) in checks {
            let ahead = self.ahead(&check, &statuses, &earlier);
            let Some(from) = ahead.iter().map(|rival| rival.earliest_at).min() else {
                division.uncontested.extend(statuses);
                continue;
            };

            // The builds to divide include those that started between a rival's push and this one.
            let is_shared = |dated: &&Dated<'a>| {
                dated.report.check() == check
                    && dated.report.origin.branch.is_none()
                    && (is_candidate(dated) || dated.started_at >= from)
            };
            let shared = Vec::from_iter(all.iter().filter(is_shared).copied());

            if count_builds(&shared, &ahead, self.update) <= ahead.len() {
                division.taken_by = ahead.first().copied();
            } else if shared.len() > statuses.len() {
                // A rival's build started before this push, so the times have already separated the two.
                division.after_rivals.extend(statuses);
            } else {
                division.after_rivals.extend(without_first_builds(&statuses, ahead.len()));
            }
        }

        division.uncontested.sort_by_key(|dated| dated.report.status.status_id);
        division.after_rivals.sort_by_key(|dated| dated.report.status.status_id);
        division
    }

    /// The rivals that get a build of this check first. All branches take one together, because many CI servers build a
    /// commit only once for them. `earlier` are the commit's statuses from before the update.
    fn ahead(&self, check: &Check<'a>, statuses: &[Dated<'a>], earlier: &[Dated<'a>]) -> Vec<&'a Update> {
        let Some(started_at) = statuses.iter().map(|dated| dated.started_at).min() else { return Vec::new() };
        let is_ahead = |rival: &&SharedPush| {
            rival.is_current_at(started_at)
                && rival.awaits(check, earlier)
                && self.is_outranked(rival, &check.1, started_at)
        };

        let ahead = self.others.iter().copied().filter(is_ahead).map(|rival| &rival.update);
        let (tags, branches): (Vec<&Update>, Vec<&Update>) = ahead.partition(|rival| rival.kind == UpdateKind::Tag);
        let newest_branch = branches.into_iter().max_by_key(|rival| rival.target.order());
        newest_branch.into_iter().chain(tags).collect()
    }

    /// Whether the first build in this context is assumed to be the rival's.
    fn is_outranked(&self, rival: &SharedPush, context: &str, started_at: Timestamp) -> bool {
        let is_older = rival.update.target.order() < self.update.target.order();
        let is_built_alone = |push: &SharedPush| push.built_alone_by.contains(&self.endpoint_id);
        // A CI server whose contexts name the event builds each branch separately, and reports at once.
        let follows_rival = Trigger::named_in(context).is_some() && rival.update.is_directly_followed_by(started_at);

        match (self.update.kind, rival.update.kind) {
            (UpdateKind::Tag, UpdateKind::Tag) => is_older,
            (UpdateKind::Tag, _) => rival.is_usual(context),
            (_, UpdateKind::Tag) => self.own.is_some_and(|own| !own.is_usual(context)),
            _ if self.are_all_usual => is_older,
            (UpdateKind::Advance, _) if is_older && follows_rival => true,
            // A branch that the CI server is known to build can share a build with another branch.
            (UpdateKind::Advance, _) => {
                self.own.is_some_and(|own| !is_built_alone(own)) && (is_built_alone(rival) || is_older)
            }
            (UpdateKind::Reset | UpdateKind::NoCommits, _) => false,
        }
    }
}

impl SharedPush {
    /// Whether its ref can have had the commit at this time. Once the ref has moved on, the CI server may have combined
    /// the push with the next one, or canceled its build.
    fn is_current_at(&self, time: Timestamp) -> bool {
        self.update.earliest_at <= time && self.replaced_at.is_none_or(|at| at > time)
    }

    /// Whether it still awaits a result of the check after the `earlier` statuses. If its build has begun among those,
    /// it awaits only the checks that are pending.
    fn awaits<'a>(&self, check: &Check<'a>, earlier: &[Dated<'a>]) -> bool {
        let begun = Vec::from_iter(earlier.iter().filter(|dated| dated.started_at >= self.update.earliest_at));
        let last_of_check = begun.iter().rfind(|dated| dated.report.check() == *check);
        begun.is_empty() || last_of_check.is_some_and(|dated| dated.report.is_pending())
    }

    /// Whether the builds of this branch have the context.
    fn is_usual(&self, context: &str) -> bool {
        // The commit of an earlier build can have had a tag that predates surehook.
        if Trigger::named_in(context) == Some(Trigger::Tag) {
            false
        } else if self.usual_contexts.is_empty() {
            !has_tag_word(context)
        } else {
            self.usual_contexts.iter().any(|usual| usual == context)
        }
    }
}

/// A push does not compete if any build of its commit satisfies it, as when it creates a branch at an old commit.
fn competes_for_builds(update: &Update, attribution: &Attribution<'_, '_>) -> bool {
    if update.needs_rebuild(attribution.policy.shares_builds()) {
        return true;
    }

    match update.kind {
        UpdateKind::Advance | UpdateKind::Tag => true,
        UpdateKind::Reset => attribution.sightings.iter().all(|seen| seen.at >= update.target.pushed_at),
        UpdateKind::NoCommits => false,
    }
}

/// Removes the first `count` results of one check, and the pending statuses that their links show to be theirs.
fn without_first_builds<'a>(statuses: &[Dated<'a>], count: usize) -> Vec<Dated<'a>> {
    let own_result = results(statuses).get(count).copied().unwrap_or(statuses.len());
    let (earlier, own) = statuses.split_at(own_result);

    let mut kept: Vec<Dated<'a>> = Vec::new();
    for dated in earlier {
        let link = &dated.report.status.target_url;
        if dated.report.is_pending() {
            kept.push(*dated);
        } else if link.is_some() {
            kept.retain(|pending| pending.report.status.target_url != *link);
        }
    }

    kept.extend(own);
    kept
}

/// The number of builds that the statuses of one check prove. Pending statuses alone prove none, because a CI server can
/// report one when it queues a build, another when it starts it, and more while it runs.
pub(super) fn count_builds(statuses: &[Dated<'_>], rivals: &[&Update], update: &Update) -> usize {
    let is_running_again = statuses.last().is_some_and(|last| last.report.is_pending());
    let by_results = results(statuses).len() + usize::from(is_running_again);

    // A build asks for its approval only once.
    let waiting = statuses.iter().map(|dated| &dated.report.status).filter(|status| status.awaits_approval());
    let approvals: HashSet<_> = waiting.map(|status| &status.target_url).collect();

    let by_links = count_linked_builds(statuses, rivals, update);
    by_results.max(approvals.len()).max(by_links)
}

/// If a result has the link of a pending status, links identify builds. Links that differ only in numbers and ref names,
/// such as `/job/main/7` and `/job/topic/2`, are then different builds.
fn count_linked_builds(statuses: &[Dated<'_>], rivals: &[&Update], update: &Update) -> usize {
    let links = |is_pending: bool| -> HashSet<&str> {
        let selected = statuses.iter().filter(|dated| dated.report.is_pending() == is_pending);
        selected.filter_map(|dated| dated.report.status.target_url.as_deref()).collect()
    };
    let pending_links = links(true);
    if pending_links.is_disjoint(&links(false)) {
        return 0;
    }

    let is_name = |part: &str| part == update.branch || rivals.iter().any(|rival| part == rival.branch);
    let mut forms: HashMap<Vec<&str>, usize> = HashMap::new();
    for link in pending_links {
        let fixed = link.split('/').filter(|part| !is_name(part) && !part.bytes().any(|byte| byte.is_ascii_digit()));
        *forms.entry(fixed.collect()).or_default() += 1;
    }
    forms.into_values().max().unwrap_or(0)
}
