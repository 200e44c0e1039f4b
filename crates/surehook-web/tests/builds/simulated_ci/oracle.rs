//! Judges a record by these properties. Any pipeline may deploy, so they apply to all refs.
//!
//! 1. Without a loss, surehook starts no pipeline, and pages only within the limits that the manual states.
//! 2. With losses, it never repeats a pipeline, starts an older one after a newer, or overrides a skip marker.
//! 3. A lost update of a usual kind is built, replaced or paged. An untouched one with a commit of its own is rescued.
//! 4. `usual` pages for nothing that `all` would not.
//! 5. A push is shown as passed only if the CI server has run the workflows of its ref.
//! 6. An endpoint says so if its glob matches none of the statuses that it keeps getting.
//!
//! A status does not say whose it is. If `main` loses its webhook and another ref builds the commit, the facts can be
//! those of a `main` that has skipped a job. surehook then guesses, and a wrong guess violates no property.

use std::collections::BTreeSet;

use super::people::{CommitNumber, MAIN, RefKind};
use super::record::{Moment, Origin, PagedBuild, Pipeline, Record, Update, Verdict};

const NEEDLESS_PIPELINE: &str = "property 1 (started a pipeline)";
const NEEDLESS_PAGE: &str = "property 1 (paged)";
const REPEATED: &str = "property 2 (repeated a pipeline)";
const OUT_OF_ORDER: &str = "property 2 (started an outdated pipeline)";
const AGAINST_AUTHOR: &str = "property 2 (overrode a skip marker)";
const SILENT: &str = "property 3 (a loss was silent)";
const NOT_RESCUED: &str = "property 3 (no rescue)";
const STRICTER_THAN_ALL: &str = "property 4 (paged where all would not)";
const FALSELY_PASSED: &str = "property 5 (shown as passed)";
const WRONG_NOTICE: &str = "property 6 (the notice about the glob)";
const SENT_DESPITE_NEVER: &str = "--send never (started a pipeline)";
/// By this time after its start, a pipeline has long ended.
const IDLE_AFTER_S: u64 = 1_200;

pub(super) struct Judgement {
    /// Each property that is violated, with the subject.
    pub(super) violations: Vec<(&'static str, String)>,
    /// The same for the cases that the statuses cannot decide.
    pub(super) wrong_guesses: Vec<(&'static str, String)>,
    pub(super) totals: Vec<(&'static str, usize)>,
}

pub(super) fn judge(record: &Record) -> Judgement {
    let mut violations = Vec::new();
    let mut wrong_guesses = Vec::new();
    let mut rescues = 0;
    for (number, pipeline) in record.pipelines.iter().enumerate() {
        if pipeline.origin != Origin::Surehook {
            continue;
        }
        rescues += usize::from(record.setup.send != "always");
        if let Some(property) = record.judge_pipeline(pipeline, &record.pipelines[..number]) {
            violations.push((property, format!("pipeline {number}, {} c{}", pipeline.ref_name, pipeline.commit)));
        }
    }
    for build in record.paged.iter().filter(|build| !record.is_page_justified(build)) {
        violations.push((NEEDLESS_PAGE, format!("{} c{}", build.ref_name, build.commit)));
    }
    violations.extend(record.missed_only_as_usual.iter().map(|build| (STRICTER_THAN_ALL, build.clone())));
    for (ref_name, commit) in record.passed.iter().filter(|(ref_name, commit)| !record.may_pass(ref_name, *commit)) {
        let is_guess = record.is_undecidable(record.last_update_of(ref_name, *commit));
        let list = if is_guess { &mut wrong_guesses } else { &mut violations };
        list.push((FALSELY_PASSED, format!("{ref_name} c{commit}")));
    }
    if !record.is_notice_right() {
        violations.push((WRONG_NOTICE, format!("shown: {}", record.has_glob_notice)));
    }
    let with_verdict =
        |verdict| record.updates.iter().filter(|update| update.at.scene > 0 && update.verdict == verdict).count();
    let losses =
        Vec::from_iter(record.updates.iter().filter(|update| update.is_lost || record.is_hidden_by_marker(update)));
    let usual = Vec::from_iter(losses.iter().filter(|lost| lost.needs_build() && record.has_precedent(lost)));
    for lost in &usual {
        if let Some(property) = record.judge_loss(lost) {
            let list = if record.is_undecidable(lost) { &mut wrong_guesses } else { &mut violations };
            list.push((property, format!("{} c{}", lost.change.ref_name, lost.change.after)));
        }
    }
    let totals = vec![
        ("updates", record.updates.iter().filter(|update| update.at.scene > 0).count()),
        ("losses", losses.len()),
        ("losses of a usual kind", usual.len()),
        ("losses that need a rescue", usual.iter().filter(|lost| record.needs_rescue(lost)).count()),
        ("rescues", rescues),
        ("refused webhooks", record.refusals),
        ("pushes by a bot", with_verdict(Verdict::OtherPusher)),
        ("ignored documentation", with_verdict(Verdict::OtherPath)),
        ("pushes built as a pull request", with_verdict(Verdict::HasPullRequest)),
        ("pushes that pass by another ref's build", record.passed.len()),
        ("notices about a wrong glob", usize::from(record.has_glob_notice && record.setup.has_wrong_glob)),
        ("paged builds", record.paged.len()),
    ];
    Judgement { violations, wrong_guesses, totals }
}

impl Update {
    fn kind(&self) -> RefKind {
        RefKind::of(&self.change.ref_name)
    }

    /// Whether a pipeline of this ref deploys to the same place. All tags do.
    fn competes_with(&self, ref_name: &str) -> bool {
        self.change.ref_name == ref_name || (self.kind() == RefKind::Tag && RefKind::of(ref_name) == RefKind::Tag)
    }

    fn needs_build(&self) -> bool {
        let is_empty_branch = self.kind().is_branch() && self.change.before.is_none() && self.change.commits.is_empty();
        !self.change.has_skip_marker && !is_empty_branch
    }
}

impl Record {
    /// `pipeline` was started by surehook, after those in `earlier`.
    fn judge_pipeline(&self, pipeline: &Pipeline, earlier: &[Pipeline]) -> Option<&'static str> {
        let update = self.update_behind(pipeline);
        let is_rescue = self.setup.send != "always";
        let since = || earlier.iter().filter(|other| other.at.step >= update.at.step);
        let is_same = |other: &Pipeline| other.ref_name == pipeline.ref_name && other.commit == pipeline.commit;
        let is_newer = |other: &Pipeline| {
            update.competes_with(&other.ref_name)
                && (other.origin == Origin::Person || self.update_behind(other).at.step > update.at.step)
        };
        let is_undone = |later: &Update| later.change.is_forced && later.at.step <= pipeline.at.step;
        if self.setup.send == "never" {
            Some(SENT_DESPITE_NEVER)
        } else if is_rescue && !self.scene_of(update).any(|other| other.is_lost) {
            Some(NEEDLESS_PIPELINE)
        } else if since().any(is_same) {
            Some(REPEATED)
        } else if since().any(is_newer) || self.successors(update).any(is_undone) {
            Some(OUT_OF_ORDER)
        } else if is_rescue && update.change.has_skip_marker {
            Some(AGAINST_AUTHOR)
        } else if is_rescue && !self.polled_with(update).any(|other| self.has_lost_its_build(other)) {
            Some(NEEDLESS_PIPELINE)
        } else {
            None
        }
    }

    /// A branch that is built only as a pull request loses its build with the webhook of that pull request.
    fn has_lost_its_build(&self, update: &Update) -> bool {
        let is_lost_pull_request = |other: &Update| {
            other.is_lost && other.kind() == RefKind::PullRequest && other.change.after == update.change.after
        };
        update.is_lost || (update.verdict == Verdict::HasPullRequest && self.scene_of(update).any(is_lost_pull_request))
    }

    fn is_page_justified(&self, build: &PagedBuild) -> bool {
        let update = self.update_of(&build.ref_name, build.commit, build.at);
        let is_declined = self.declined.contains(&(build.ref_name.clone(), build.commit));
        let is_stated_limit = match update.verdict {
            // A pipeline's own push needs a skip marker.
            Verdict::OtherPusher => !is_declined,
            // The glob leaves out the pull request's build on purpose.
            Verdict::HasPullRequest => self.setup.has_narrow_globs && update.contexts != ["ci/build"] && !is_declined,
            // A poll cannot tell one push of several commits from several pushes.
            Verdict::SkipMarker => {
                let commits: usize = self.polled_with(update).map(|other| other.change.commits.len()).sum();
                self.setup.send == "always" && !update.has_hook && commits > 1
            }
            Verdict::Build | Verdict::NoPipeline | Verdict::OtherPath => false,
        };
        is_stated_limit || self.scene_of(update).any(|other| other.is_lost && self.is_about(build, other))
    }

    /// Whether surehook's only webhook for the update ends with the skip marker of a later push.
    fn is_hidden_by_marker(&self, update: &Update) -> bool {
        let ends_with_marker = self.polled_with(update).last().is_some_and(|last| last.verdict == Verdict::SkipMarker);
        self.setup.send == "always" && update.at.scene > 0 && update.verdict == Verdict::Build && ends_with_marker
    }

    /// Whether a push that has no pipeline of its own ref may be shown as passed.
    fn may_pass(&self, ref_name: &str, commit: CommitNumber) -> bool {
        let update = self.last_update_of(ref_name, commit);
        self.polled_with(update).chain(self.successors(update)).any(|covering| {
            // A new branch accepts any build of its commit.
            let is_new_branch = covering.kind().is_branch() && covering.change.before.is_none();
            let mut of_commit = self.pipelines.iter().filter(|pipeline| pipeline.commit == covering.change.after);
            of_commit.any(|pipeline| is_new_branch || self.can_pass_for(pipeline, covering))
        })
    }

    fn is_notice_right(&self) -> bool {
        let built = self.pipelines.iter().filter(|pipeline| pipeline.origin != Origin::Person);
        let mut seen = Vec::from_iter(built.map(|pipeline| self.update_behind(pipeline)));
        seen.retain(|update| {
            let is_plain = self.polled_with(update).count() == 1 && update.change.pull.is_none();
            update.at.scene > 0 && update.needs_build() && is_plain
        });
        let commits = BTreeSet::from_iter(seen.iter().map(|update| update.change.after)).len();
        if self.setup.has_wrong_glob {
            return self.has_glob_notice || commits < 3;
        }
        // An unknown service looks like a CI server, as long as no other one reports.
        !self.has_glob_notice || (commits == 0 && (self.setup.has_unrelated_service || self.setup.has_narrow_globs))
    }

    /// Statuses name no ref, so a page may name another ref of the same commit. It may also name a later push.
    fn is_about(&self, build: &PagedBuild, lost: &Update) -> bool {
        let named = self.update_of(&build.ref_name, build.commit, build.at);
        let is_later_push = build.ref_name == lost.change.ref_name && named.at.step > lost.at.step;
        named.at.scene == lost.at.scene && (build.commit == lost.change.after || is_later_push)
    }

    fn judge_loss(&self, lost: &Update) -> Option<&'static str> {
        let is_built = self.pipelines_around(lost).any(|pipeline| {
            let is_own_or_later = pipeline.ref_name == lost.change.ref_name && pipeline.at.step >= lost.at.step;
            is_own_or_later || self.can_pass_for(pipeline, lost)
        });
        // A push with a skip marker replaces nothing, unless it is forced or one poll finds both pushes.
        let is_replaced = self.successors(lost).any(|later| {
            later.at.scene == lost.at.scene
                && (!later.change.has_skip_marker
                    || later.change.is_forced
                    || (lost.is_lost && later.at.poll_period == lost.at.poll_period))
        });
        // A merge replaces a new branch if one poll finds both, because the branch then has no commit of its own.
        let is_merged = lost.kind().is_branch()
            && lost.change.before.is_none()
            && self.scene_of(lost).any(|merge| {
                merge.at.step > lost.at.step
                    && merge.at.poll_period == lost.at.poll_period
                    && merge.change.commits.contains(&lost.change.after)
            });
        // The rescue arrived, but the CI server has meanwhile switched from the branch to its pull request.
        let is_left_to_pull_request = self.declined.contains(&(lost.change.ref_name.clone(), lost.change.after))
            && self.scene_of(lost).any(|other| {
                other.change.after == lost.change.after && other.change.pull.is_some_and(|pull| pull.action == "opened")
            });
        if is_built || is_replaced || is_merged || is_left_to_pull_request {
            None
        } else if !self.paged.iter().any(|build| build.at.scene == lost.at.scene) {
            Some(SILENT)
        } else if self.needs_rescue(lost) {
            Some(NOT_RESCUED)
        } else {
            None
        }
    }

    /// Whether the statuses of another build of the commit look like the update's own. Under a wide glob, that includes
    /// a manual run, and a pull request and its branch share their builds.
    fn can_pass_for(&self, pipeline: &Pipeline, lost: &Update) -> bool {
        let kinds = [lost.kind(), RefKind::of(&pipeline.ref_name)];
        let is_shared = pipeline.origin == Origin::Person
            || (kinds.contains(&RefKind::PullRequest) && kinds.contains(&RefKind::Ordinary));
        let has_workflows = lost.contexts.iter().all(|context| pipeline.contexts.contains(context));
        pipeline.commit == lost.change.after && (has_workflows || (is_shared && !self.setup.has_narrow_globs))
    }

    /// Whether the update, or a later push that would cover it, has no pipeline, but another ref's looks like it: that
    /// one has the same commit, does not precede the last poll, and has no context that would give it away.
    fn is_undecidable(&self, update: &Update) -> bool {
        let looks_like = |pipeline: &Pipeline, push: &Update| {
            // Some CI servers call the build of a tag a push.
            let has_fitting_contexts = pipeline.contexts.iter().all(|context| push.contexts.contains(context))
                || (push.kind() == RefKind::Tag && RefKind::of(&pipeline.ref_name).is_branch());
            pipeline.ref_name != push.change.ref_name
                && pipeline.commit == push.change.after
                // A pipeline that starts with a poll reports in the next period.
                && pipeline.approved_at.unwrap_or(pipeline.at).poll_period + 1 >= push.at.poll_period
                && has_fitting_contexts
        };
        let covering = self.polled_with(update).chain(self.successors(update));
        let mut unbuilt = covering.filter(|push| push.is_lost || push.verdict != Verdict::Build);
        unbuilt.any(|push| self.pipelines.iter().any(|pipeline| looks_like(pipeline, push)))
    }

    /// Whether nobody has touched the update, and nothing else has built its commit.
    fn needs_rescue(&self, lost: &Update) -> bool {
        let is_followed =
            self.scene_of(lost).any(|other| other.at.step > lost.at.step && lost.competes_with(&other.change.ref_name));
        let is_touched = self
            .pipelines_around(lost)
            .any(|pipeline| pipeline.origin != Origin::Surehook && lost.competes_with(&pipeline.ref_name));
        let is_commit_shared = self.pipelines.iter().any(|pipeline| {
            let is_rescue = pipeline.origin == Origin::Surehook && std::ptr::eq(self.update_behind(pipeline), lost);
            pipeline.commit == lost.change.after && pipeline.at.scene <= lost.at.scene && !is_rescue
        });
        let is_plain = self.polled_with(lost).all(|other| !other.change.has_skip_marker && !other.change.is_forced);
        self.setup.send == "if-missing"
            && is_plain
            && !is_followed
            && !is_touched
            && !is_commit_shared
            && self.is_known_as_person(lost)
    }

    /// Whether the forge names the pusher, or the CI server has built a push by the author, or no build can have pushed.
    fn is_known_as_person(&self, lost: &Update) -> bool {
        let mut earlier = self.pipelines.iter().filter(|pipeline| pipeline.at.step < lost.at.step);
        let is_idle = earlier.clone().all(|pipeline| {
            let started_at = pipeline.approved_at.filter(|at| at.step < lost.at.step).unwrap_or(pipeline.at);
            started_at.time_s + IDLE_AFTER_S < lost.at.time_s
        });
        let is_history_whole =
            self.updates.iter().all(|update| update.change.ref_name != MAIN || !update.change.is_forced);
        let has_built_author = earlier.any(|pipeline| {
            let built = self.update_behind(pipeline);
            pipeline.origin == Origin::Forge
                && lost.competes_with(&pipeline.ref_name)
                && built.change.author == lost.change.author
                && self.has_commit_alone(built)
        });
        lost.has_hook || is_idle || (has_built_author && is_history_whole)
    }

    fn has_commit_alone(&self, update: &Update) -> bool {
        self.updates.iter().filter(|other| other.change.after == update.change.after).count() == 1
    }

    /// Whether an earlier scene has a build of that kind that surehook could see, and could attribute to no other kind.
    fn has_precedent(&self, lost: &Update) -> bool {
        let earlier = self.pipelines.iter().filter(|pipeline| pipeline.at.scene < lost.at.scene);
        earlier.filter(|pipeline| pipeline.origin != Origin::Person).any(|pipeline| {
            let built = self.update_behind(pipeline);
            let is_hidden = self.polled_with(built).any(|other| other.at.step > built.at.step);
            let is_ambiguous = self.scene_of(built).any(|other| {
                other.change.after == pipeline.commit
                    && other.kind() != built.kind()
                    && other.contexts[0] == built.contexts[0]
            });
            let is_for_documentation = built.change.is_documentation
                && built.change.before.is_some()
                && self.polled_with(built).count() == 1
                && self.has_commit_alone(built);
            let is_alike = built.kind() == lost.kind() && (is_for_documentation || !lost.change.is_documentation);
            is_alike && !self.setup.has_wrong_glob && built.needs_build() && !is_hidden && !is_ambiguous
        })
    }

    /// The last update up to that moment that set the ref to the commit.
    fn update_of(&self, ref_name: &str, commit: CommitNumber, until: Moment) -> &Update {
        let found = self.updates.iter().rfind(|update| {
            update.change.ref_name == ref_name && update.change.after == commit && update.at.step <= until.step
        });
        found.unwrap_or_else(|| panic!("{ref_name} never had c{commit}:\n{}", self.log.join("\n")))
    }

    fn last_update_of(&self, ref_name: &str, commit: CommitNumber) -> &Update {
        self.update_of(ref_name, commit, Moment { step: usize::MAX, ..Moment::default() })
    }

    fn update_behind(&self, pipeline: &Pipeline) -> &Update {
        self.update_of(&pipeline.ref_name, pipeline.commit, pipeline.at)
    }

    fn scene_of(&self, update: &Update) -> impl Iterator<Item = &Update> {
        self.updates.iter().filter(move |other| other.at.scene == update.at.scene)
    }

    fn of_same_ref(&self, update: &Update) -> impl Iterator<Item = &Update> {
        self.updates.iter().filter(move |other| other.change.ref_name == update.change.ref_name)
    }

    fn successors(&self, update: &Update) -> impl Iterator<Item = &Update> {
        self.of_same_ref(update).filter(move |other| other.at.step > update.at.step)
    }

    /// The updates that a poll finds as one, including this one.
    fn polled_with(&self, update: &Update) -> impl Iterator<Item = &Update> {
        self.of_same_ref(update).filter(move |other| other.at.poll_period == update.at.poll_period)
    }

    /// The pipelines that were started or approved between the last poll before the update and the end of its scene.
    fn pipelines_around(&self, update: &Update) -> impl Iterator<Item = &Pipeline> {
        let is_around = move |at: Moment| at.scene == update.at.scene && at.poll_period >= update.at.poll_period;
        self.pipelines
            .iter()
            .filter(move |pipeline| is_around(pipeline.at) || pipeline.approved_at.is_some_and(is_around))
    }
}
