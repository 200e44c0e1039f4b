//! Learns which classes of updates a repository's CI server builds.
//!
//! A wrong precedent pages for ordinary work and never expires, so a build counts only if its cause is unambiguous.
//!
//! For example, a commit is pushed only to `main`, and `test` starts at once. That is a *precedent* for the default
//! branch. If it is pushed together with the tag `v1.0` and `test` runs once, either ref can have started the build, so
//! nothing is learned. Two successful builds that start within the deadline are precedents for both.
//!
//! One build that a branch shares with its pull request is a precedent for that pair, and for neither alone.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use crate::model::builds::facts::checks::{Check, Dated, dated, results};
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::context_glob::{ANY_CONTEXT, ContextGlob};
use crate::model::builds::facts::reporter::{Reporter, has_tag_word};
use crate::model::builds::facts::status::{Report, StatusState, Trigger};
use crate::model::builds::facts::update::{SkipRequest, Update, UpdateKind};

/// A CI server that has built this many families of tags is assumed to build all tags.
const TAG_FAMILIES_FOR_ALL: usize = 2;

/// Each class that a repository's CI servers have built, with each context of those builds in lowercase.
#[derive(Clone, Debug, Default)]
pub struct Precedents(pub BTreeSet<(UpdateClass, String)>);

/// A ref or pull request that had a commit as its head, and so can have started a build of it.
#[derive(Clone, Debug)]
pub struct BuildCause {
    pub class: UpdateClass,
    /// The short name of the branch or tag.
    pub name: String,
    /// The earliest start of its build. `None` if it is unknown, as for a ref that predates surehook.
    pub from: Option<Timestamp>,
    /// A build that starts later has probably been started by hand.
    pub until: Timestamp,
    /// A path filter would have seen only documentation.
    pub is_documentation: bool,
}

impl BuildCause {
    /// `within_s` is the deadline for a first status.
    pub fn of_update(update: &Update, within_s: i32) -> Self {
        let within = SignedDuration::from_secs(within_s.into());
        Self {
            class: update.class.clone(),
            name: update.branch.clone(),
            from: Some(update.earliest_at),
            until: update.target.pushed_at.checked_add(within).unwrap_or(Timestamp::MAX),
            // Some CI servers apply no path filter to a new branch.
            is_documentation: update.is_documentation
                && update.kind == UpdateKind::Advance
                && update.skip == SkipRequest::None,
        }
    }
}

impl Precedents {
    /// Keeps the precedents whose contexts match the glob. `*` leaves out bots, and previews beside a CI server.
    pub fn matching(mut self, glob: &str) -> Self {
        if glob == ANY_CONTEXT {
            let builder = self.builder();
            self.0.retain(|(class, context)| class.is_release() || Reporter::named_in(context) == builder);
        }
        let glob = ContextGlob::parse(&glob.to_lowercase()).ok();
        self.0.retain(|(_, context)| glob.as_ref().is_some_and(|glob| glob.matches(context)));
        self
    }

    pub fn has(&self, class: &UpdateClass) -> bool {
        let built = BTreeSet::from_iter(self.0.iter().map(|(class, _)| class));
        let tag_families = built.iter().filter(|class| class.is_tag()).count();
        built.iter().any(|built| built.is_precedent_for(class))
            || (class.is_tag() && tag_families >= TAG_FAMILIES_FOR_ALL)
    }

    /// A context that has built such updates, in lowercase.
    pub fn context_for(&self, class: &UpdateClass) -> Option<&str> {
        let release = class.release(false);
        let is_similar = |built: &UpdateClass| {
            built.is_precedent_for(class) || (built.is_tag() && class.is_tag()) || Some(built) == release.as_ref()
        };
        self.0.iter().find(|(built, _)| is_similar(built)).map(|(_, context)| context.as_str())
    }

    /// Whether the update is a pull request whose commit needs a build, although it is unknown which ref starts that.
    /// Where branches are known to be built, the branch's own build is the one that is missing.
    pub(crate) fn has_pair_for(&self, update: &Update) -> bool {
        let branch = UpdateClass::of(&format!("refs/heads/{}", update.branch), None);
        let is_pair =
            update.class == UpdateClass::PullRequest && !update.is_from_fork && branch == UpdateClass::OrdinaryBranch;

        let pair = UpdateClass::BranchWithPullRequest;
        let needed = if update.is_documentation { pair.documentation() } else { pair };
        is_pair && self.has(&needed) && !self.has(&branch)
    }

    /// Whether the releases of such tags have always started a build within the tag's deadline. Where one came later,
    /// the deadline can fall between a release and the start of its run.
    pub(crate) fn has_release_for(&self, update: &Update) -> bool {
        let has_release = |is_late: bool| update.class.release(is_late).is_some_and(|class| self.has(&class));
        has_release(false) && !has_release(true)
    }

    /// Whether such a tag needs a build only if it has a release.
    pub fn depend_on_release(&self, update: &Update) -> bool {
        self.has_release_for(update) && !self.has(&update.precedent_class())
    }

    /// Whether the builds of such an update have something left to teach. Releases before 0.9.0 stored only the name of
    /// the default branch, so its role may be unknown although it has a precedent.
    pub fn are_incomplete_for(&self, update: &Update) -> bool {
        let is_default = |class: &UpdateClass| matches!(class, UpdateClass::DefaultBranch(_));
        let lacks_role = is_default(&update.class) && !self.0.iter().any(|(class, _)| is_default(class));
        lacks_role || !self.has(&update.precedent_class())
    }

    /// Whether the glob accepts these precedents only until a CI server has one, so that the search must continue.
    pub fn are_provisional(&self, glob: &str) -> bool {
        glob == ANY_CONTEXT && self.builder() != Reporter::CiServer
    }

    /// A workflow for releases does not replace the preview that is the only build of a repository's pushes.
    pub(crate) fn builder(&self) -> Reporter {
        let of_updates = self.0.iter().filter(|(class, _)| !class.is_release());
        Reporter::builder_among(of_updates.map(|(_, context)| Reporter::named_in(context)))
    }

    /// Adds what the statuses of one commit prove. `reports` are in the order of their ids.
    pub fn learn(&mut self, reports: &[Report], causes: &[BuildCause]) {
        let mut checks: BTreeMap<(Check<'_>, Option<&str>), Vec<Dated<'_>>> = BTreeMap::new();
        for dated in dated(reports) {
            let report = dated.report;
            let has_run = !report.origin.is_skipped && report.origin.start_failure.is_none();
            if has_run && report.trigger() != Some(Trigger::Manual) {
                checks.entry((report.check(), report.origin.branch.as_deref())).or_default().push(dated);
            }
        }

        for (((_, context), _), statuses) in checks {
            for class in self.proven_by(&context, &statuses, causes) {
                if is_for_documentation(&statuses, causes) {
                    self.0.insert((class.documentation(), context.clone()));
                }
                self.0.insert((class, context.clone()));
            }
        }
    }

    /// The classes that the statuses of one check prove to be built.
    fn proven_by(&self, context: &str, statuses: &[Dated<'_>], causes: &[BuildCause]) -> Vec<UpdateClass> {
        let Some(report) = statuses.first().map(|first| first.report) else { return Vec::new() };
        let trigger = report.trigger();
        if trigger == Some(Trigger::PullRequest) {
            return vec![UpdateClass::PullRequest];
        }

        let possible = possible_causes(report, causes);
        if trigger == Some(Trigger::Release) {
            let class_of = |cause: &BuildCause| cause.class.release(statuses[0].started_at > cause.until);
            return possible.into_iter().filter(|cause| cause.from.is_some()).filter_map(class_of).collect();
        }
        if trigger.is_some()
            && let Some(class) = only_class(&possible)
        {
            return vec![class];
        }

        self.proven_by_times(context, statuses, possible)
    }

    /// Compares the start of each build with the causes that are still `unbuilt`. A cause is proven if no other can have
    /// started the build, or if there are enough builds for all that can have.
    fn proven_by_times(
        &self,
        context: &str,
        statuses: &[Dated<'_>],
        mut unbuilt: Vec<&BuildCause>,
    ) -> Vec<UpdateClass> {
        let is_usual = |cause: &BuildCause| {
            self.0.iter().any(|(class, known)| known == context && class.is_precedent_for(&cause.class))
        };

        let mut proven = Vec::new();
        let mut unexplained_builds = 0;
        for started_at in build_starts(statuses) {
            // A build that the CI server usually makes can start late, after a queue.
            let is_possible = |cause: &&BuildCause| {
                let can_be_late = cause.from.is_some() && is_usual(cause);
                cause.from <= Some(started_at) && (started_at <= cause.until || can_be_late)
            };
            let (possible, others): (Vec<_>, Vec<_>) = unbuilt.iter().copied().partition(is_possible);

            unexplained_builds += 1;
            let are_all_dated = possible.iter().all(|cause| cause.from.is_some());
            if possible.len() == 1 || (are_all_dated && possible.len() <= unexplained_builds) {
                proven.extend(possible.iter().map(|cause| cause.class.clone()));
                unbuilt = others;
                unexplained_builds = 0;
            } else if !possible.iter().any(|cause| cause.class.is_special_branch() && is_usual(cause)) {
                proven.extend(class_of_shared_build(context, possible));
            }
        }
        proven
    }
}

fn possible_causes<'c>(report: &Report, causes: &'c [BuildCause]) -> Vec<&'c BuildCause> {
    let has_name = |cause: &BuildCause| report.origin.branch.as_ref().is_none_or(|branch| *branch == cause.name);
    causes.iter().filter(|cause| report.fits(&cause.class) && has_name(cause)).collect()
}

/// Whether only a change of documentation can have started the first build of one check.
fn is_for_documentation(statuses: &[Dated<'_>], causes: &[BuildCause]) -> bool {
    let Some(first) = statuses.first() else { return false };
    let possible = possible_causes(first.report, causes);
    possible.iter().all(|cause| cause.is_documentation) && possible.iter().any(|cause| first.started_at <= cause.until)
}

/// The first build, and each that follows a success. One that follows a failure is probably a rerun.
fn build_starts(statuses: &[Dated<'_>]) -> Vec<Timestamp> {
    let mut starts = Vec::from_iter(statuses.iter().map(|dated| dated.started_at).min());
    for pair in results(statuses).windows(2) {
        if statuses[pair[0]].report.status.state == StatusState::Success {
            starts.push(statuses[pair[1]].started_at);
        }
    }
    starts
}

/// The class that is built, whichever of these causes has started the build.
fn class_of_shared_build(context: &str, mut causes: Vec<&BuildCause>) -> Option<UpdateClass> {
    if has_tag_word(context) && causes.iter().any(|cause| cause.class.is_tag()) {
        causes.retain(|cause| cause.class.is_tag());
    }
    // A CI server that builds ordinary branches also builds the branch that they are merged into.
    if causes.iter().any(|cause| cause.class.is_special_branch()) {
        causes.retain(|cause| cause.class != UpdateClass::OrdinaryBranch);
    }

    let classes = BTreeSet::from_iter(causes.iter().map(|cause| &cause.class));
    if classes == BTreeSet::from([&UpdateClass::OrdinaryBranch, &UpdateClass::PullRequest]) {
        return Some(UpdateClass::BranchWithPullRequest);
    }
    only_class(&causes)
}

fn only_class(causes: &[&BuildCause]) -> Option<UpdateClass> {
    let class = &causes.first()?.class;
    causes.iter().all(|cause| cause.class == *class).then(|| class.clone())
}
