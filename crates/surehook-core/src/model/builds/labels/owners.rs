//! Decides which statuses of a commit belong to one update, and which to another ref or an earlier push.

use std::collections::HashSet;

use jiff::SignedDuration;

use super::attribution::Attribution;
use super::foreign_build;
use super::rivals::Rivals;
use super::roles::{LabeledFacts, Role};
use crate::model::builds::facts::checks::{Dated, dated};
use crate::model::builds::facts::status::Report;
use crate::model::builds::facts::update::{BuildTarget, Update};

/// One status of an update's head.
pub(super) struct Label<'a> {
    pub(super) dated: Dated<'a>,
    pub(super) role: Role,
    /// It was reported for this update.
    pub(super) is_own: bool,
}

impl LabeledFacts {
    /// All statuses of an update's head. Those that count come first, in the order of their ids.
    pub(super) fn labels(&self, update: &Update) -> Vec<Label<'_>> {
        let reports = heads_of(update).flat_map(|commit| self.facts.statuses.get(commit)).flatten();
        let others = in_order(reports.filter(|report| !self.role(&update.class, report).counts()));

        // The statuses that do not count must not change the owners of those that do.
        let mut labels = Vec::new();
        for statuses in [self.statuses_of_head(update), others] {
            let (own, _) = self.attribution(update).own(&statuses);
            let own_ids: HashSet<i64> = own.iter().map(|dated| dated.report.status.status_id).collect();
            for dated in statuses {
                let is_own = own_ids.contains(&dated.report.status.status_id);
                labels.push(Label { dated, role: self.role(&update.class, dated.report), is_own });
            }
        }
        labels
    }

    /// The statuses that count, whichever update they belong to.
    pub(super) fn statuses_of_head(&self, update: &Update) -> Vec<Dated<'_>> {
        self.statuses_of(heads_of(update))
    }

    pub(super) fn statuses_of<'c>(&self, commits: impl IntoIterator<Item = &'c String>) -> Vec<Dated<'_>> {
        in_order(commits.into_iter().flat_map(|commit| self.counted(commit)))
    }

    pub(super) fn attribution<'u>(&self, update: &'u Update) -> Attribution<'u, '_> {
        let sightings = self.facts.sightings.get(&update.target.commit_sha);
        let shared = if self.policy.shares_builds() { None } else { self.facts.shared.get(&update.target.event_id) };

        Attribution {
            update,
            sightings: sightings.map_or(&[][..], Vec::as_slice),
            shared: shared.map_or(&[][..], Vec::as_slice),
            policy: &self.policy,
            glob: &self.glob,
            all_precedents: self.precedents.as_ref(),
            precedents: self.precedents.as_ref().filter(|precedents| precedents.has(&update.class)),
        }
    }
}

impl<'a> Attribution<'_, 'a> {
    /// The update's own statuses, out of all those of its commit, and the rival that is assumed to have got others.
    pub(super) fn own(&self, all: &[Dated<'a>]) -> (Vec<Dated<'a>>, Option<&'a Update>) {
        let candidates = self.candidates(all);
        if let Some(owner) = foreign_build::owner(self, all, &candidates) {
            return (Vec::new(), Some(owner));
        }

        let division = Rivals::new(self).divide(all, candidates);

        let pushed_at = self.update.target.pushed_at;
        let mut own = self.until_next_push(division.uncontested, pushed_at);
        if let Some(first) = division.after_rivals.first() {
            // The pushes up to that status are rivals, whose builds are already removed.
            let from = first.report.status.created_at.max(pushed_at) + SignedDuration::from_micros(1);
            own.extend(self.until_next_push(division.after_rivals, from));
            own.sort_by_key(|dated| dated.report.status.status_id);
        }

        if self.needs_build_of_own_kind(&own) && self.are_all_for_other_kind(&own) {
            own.clear();
        }
        (own, division.taken_by)
    }
}

/// The update's commit, and the tag object if it has one.
pub(super) fn heads_of(update: &Update) -> impl Iterator<Item = &String> {
    let BuildTarget { commit_sha, after_sha, .. } = &update.target;
    let tag_object = Some(after_sha).filter(|sha| *sha != commit_sha);
    [commit_sha].into_iter().chain(tag_object)
}

fn in_order<'a>(reports: impl Iterator<Item = &'a Report>) -> Vec<Dated<'a>> {
    let mut reports = Vec::from_iter(reports);
    reports.sort_by_key(|report| report.status.status_id);
    dated(reports)
}
