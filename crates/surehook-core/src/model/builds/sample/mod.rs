//! Compares an expected status with a sample of existing heads.
//!
//! Suppose that `main` has, newest first, a change of README.md, a change of code, and a built commit. The built commit
//! is a precedent for code, but not for documentation. So the alert's verdict excuses the head, and its parent makes
//! `main` a finding. Without that parent, `main` would be none.
//!
//! `heads` has the verdict, and `history` the excuses. `recorded` finds bystanders, pending builds and stopped workflows.
//! `progress` follows a finding after the check.

mod contexts;
mod heads;
mod history;
mod progress;
mod recorded;
#[cfg(test)]
mod tests;
mod workflows;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::contexts::glob_for;
pub use self::heads::{BranchCommit, HeadVerdict, SampledHead, is_conclusive, title_of};
use self::history::default_branch_of;
pub use self::history::{LATEST_COMMITS_MAX, LISTED_COMMITS_MAX, probed_depths, teaching_depths};
pub use self::progress::HeadFacts;
pub use self::workflows::{DisabledBy, IdleWorkflow, ListedWorkflow};
use crate::model::builds::facts::context_glob::ContextGlob;
use crate::model::builds::facts::reporter::{Reporter, is_auxiliary};
use crate::model::builds::facts::status::{Report, Trigger};
use crate::model::builds::usual::memories::UsualBuilds;
use crate::model::builds::usual::stops::StoppedWorkflow;

/// The most contexts in the findings. Whoever can report statuses chooses them.
const CONTEXTS_MAX: usize = 100;

/// What the heads of one repository show. It does not keep their statuses, of which there can be thousands.
#[derive(Clone, Debug, Default)]
pub struct RepositorySample {
    pub name: String,
    /// Some of its results could not be read.
    pub is_incomplete: bool,
    /// Its previews are its builds if it has no CI server.
    pub accepts_previews: bool,
    /// Empty unless the forge was asked.
    pub workflows: Vec<ListedWorkflow>,
    /// Empty unless [`Self::find_stopped_workflows`] was called.
    stopped: Vec<StoppedWorkflow>,
    has_statuses: bool,
    /// One of its runs executed nothing.
    has_start_failure: bool,
    contexts: BTreeSet<String>,
    usual: UsualBuilds,
    awaited: Vec<AwaitedHead>,
    /// The heads whose builds are pending, each with the deadline for its result.
    pending: Vec<(Timestamp, UnbuiltHead)>,
}

#[derive(Clone, Debug)]
struct AwaitedHead {
    due_at: Timestamp,
    /// The head, and for the default branch its first parents. Each has its contexts in place of its statuses.
    commits: Vec<(SampledHead, BTreeSet<String>)>,
    reason: Option<String>,
    last_build_at: Option<Timestamp>,
    has_usual_ci: bool,
}

/// What existing heads show about an expected status.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SampleFindings {
    /// The contexts that match, the most widespread first.
    pub matching_contexts: Vec<String>,
    pub other_contexts: Vec<String>,
    /// The matching contexts of previews and bots, which can hide that the CI server built nothing.
    pub masking_contexts: Vec<String>,
    /// A glob for the CI servers' contexts, if the expected one matches none or too many. The following lists assume it.
    pub suggested_glob: Option<String>,
    /// The heads without a build, although their repository builds such heads.
    pub unbuilt: Vec<UnbuiltHead>,
    /// Like `unbuilt`, but their deadline may not have passed.
    pub too_recent: Vec<UnbuiltHead>,
    /// The heads whose builds have been pending for longer than the endpoint allows.
    pub unfinished: Vec<UnbuiltHead>,
    /// The workflows that have stopped, or are disabled.
    pub idle_workflows: Vec<IdleWorkflow>,
    /// The repositories that have a workflow or pipeline, but no stored build.
    pub with_idle_ci: Vec<String>,
    /// The other repositories without any build.
    pub without_ci: Vec<String>,
    /// The repositories whose builds all have other contexts.
    pub with_other_ci: Vec<String>,
}

/// The head of a default branch or of an open pull request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct UnbuiltHead {
    pub repository: String,
    /// The number of the pull request. Null for the default branch.
    pub pull_request: Option<i64>,
    pub branch: String,
    pub commit: String,
    /// Of the pull request or the commit.
    pub title: String,
    /// The time of the commit, or of the pull request's last change.
    pub changed_at: Option<Timestamp>,
    /// Its page in the forge.
    pub url: Option<String>,
    /// If the head itself needs no build, the commit beneath it that lacks one.
    pub unbuilt_ancestor: Option<UnbuiltAncestor>,
    /// Why the statuses that it has are no build, or which one is pending. For people.
    pub reason: Option<String>,
    /// The last status of a pending build. For a branch with several unbuilt commits, that of its last build.
    pub last_build_at: Option<Timestamp>,
    #[serde(skip)]
    pub ref_name: String,
    /// When its first status is due. `None` if its build has started.
    #[serde(skip)]
    pub due_at: Option<Timestamp>,
    #[serde(skip)]
    pub facts: HeadFacts,
}

/// A commit without its usual build, beneath commits that need none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct UnbuiltAncestor {
    pub commit: String,
    pub title: String,
}

impl RepositorySample {
    /// `others` are statuses of any of its commits, such as those of tags. `known` is what the alert has learned.
    pub fn new(name: &str, heads: &[SampledHead], others: &[Report], known: &UsualBuilds, glob: &ContextGlob) -> Self {
        let mut contexts = contexts_of(others);
        contexts.extend(heads.iter().flat_map(|head| contexts_of(&head.reports)));

        let mut awaited = Vec::new();
        let mut pending = Vec::new();
        let (commits, pulls) = heads.split_at(default_branch_of(heads).len());
        let [has_ci_for_commits, has_ci_for_pulls] = [commits, pulls].map(|of_class| known.has_usual_ci(of_class));
        for (index, head) in heads.iter().enumerate() {
            let length = heads[index..].iter().take_while(|other| other.pull_request == head.pull_request).count();
            let chain = &heads[index..index + length];
            let has_usual_ci = if head.pull_request.is_some() { has_ci_for_pulls } else { has_ci_for_commits };
            awaited.extend(AwaitedHead::of(chain, glob, has_usual_ci));
            pending.extend(UnbuiltHead::pending(name, chain, known, glob, has_usual_ci));
        }

        // A check holds the samples of all repositories, so only those that need them keep what is usual.
        let usual = if awaited.is_empty() { UsualBuilds::default() } else { known.with_history(heads, glob) };
        let mut reports = heads.iter().flat_map(|head| &head.reports);
        Self {
            name: name.to_owned(),
            has_statuses: heads.iter().any(|head| !head.reports.is_empty()),
            has_start_failure: reports.any(|report| report.origin.start_failure.is_some()),
            contexts,
            usual,
            awaited,
            pending,
            ..Self::default()
        }
    }

    /// For an endpoint that expects only usual builds.
    pub fn find_stopped_workflows(&mut self, heads: &[SampledHead], known: &UsualBuilds) {
        self.stopped = known.stopped_workflows(heads);
    }

    /// Whether reading it has failed before any head showed a status.
    pub fn is_unread(&self) -> bool {
        self.is_incomplete && !self.has_statuses
    }

    /// A context that has built such heads, as it was reported. The precedents have it in lowercase.
    fn usual_context(&self, usual: &UsualBuilds, head: &SampledHead) -> Option<String> {
        let any = usual.precedents.0.first().map(|(_, context)| context.as_str());
        let context = usual.precedents.context_for(&head.class()).or(any)?;
        let reported = self.contexts.iter().find(|reported| reported.to_lowercase() == context);
        Some(reported.map_or(context, String::as_str).to_owned())
    }

    /// The contexts of its previews in lowercase, if those are its builds.
    fn previews_as_builds(&self) -> Option<BTreeSet<String>> {
        let builder = Reporter::builder_among(self.contexts.iter().map(|context| Reporter::named_in(context)));
        if !self.accepts_previews || builder.max(self.usual.precedents.builder()) == Reporter::CiServer {
            return None;
        }
        let previews = self.contexts.iter().filter(|context| Reporter::named_in(context) == Reporter::Preview);
        Some(previews.map(|context| context.to_lowercase()).collect())
    }
}

impl AwaitedHead {
    /// `chain` has a head and its first parents. `None` if the head cannot lack its build.
    fn of(chain: &[SampledHead], glob: &ContextGlob, has_usual_ci: bool) -> Option<Self> {
        let head = chain.first()?;
        let due_at = head.due_at?;

        let summarize = |commit: &SampledHead| {
            (SampledHead { reports: Vec::new(), ..commit.clone() }, contexts_of(commit.proofs()))
        };
        let commits = chain.iter().take_while(|commit| !commit.is_unread).map(summarize).collect();

        let built_depth = chain.iter().position(|commit| commit.is_built(glob)).filter(|depth| *depth > 1);
        let last_build = built_depth.into_iter().flat_map(|depth| chain[depth].proofs());
        let last_build_at = last_build.map(|report| report.status.created_at).max();
        Some(Self { due_at, commits, reason: head.describe_bystanders(), last_build_at, has_usual_ci })
    }
}

impl SampleFindings {
    pub fn of(samples: &[RepositorySample], glob: &ContextGlob, now: Timestamp) -> Self {
        let all = contexts_by_spread(samples);
        let (matching, others): (Vec<&str>, Vec<&str>) = all.iter().copied().partition(|context| glob.matches(context));

        let candidates = if matching.is_empty() { &all } else { &matching };
        let (mut masking, mut builds): (Vec<&str>, Vec<&str>) =
            candidates.iter().copied().partition(|context| is_auxiliary(context));
        if matching.is_empty() {
            masking.clear();
        } else if builds.is_empty() {
            // The endpoint is for the preview service itself.
            builds.append(&mut masking);
        }

        let listed = |contexts: &[&str]| Vec::from_iter(contexts.iter().copied().take(CONTEXTS_MAX).map(String::from));
        let mut findings = Self {
            matching_contexts: listed(&matching),
            other_contexts: listed(&others),
            masking_contexts: listed(&masking),
            ..Self::default()
        };
        if matching.is_empty() || !masking.is_empty() {
            findings.suggested_glob = glob_for(&builds, &all);
        }

        let builds = BTreeSet::from_iter(builds.into_iter().map(str::to_lowercase));
        for sample in samples {
            findings.add(sample, sample.previews_as_builds().as_ref().unwrap_or(&builds), now);
        }

        findings.unbuilt.sort();
        findings.too_recent.sort();
        findings.unfinished.sort();
        findings.idle_workflows.sort();
        findings.with_idle_ci.sort();
        findings.without_ci.sort();
        findings.with_other_ci.sort();
        findings
    }

    /// `builds` are the contexts that count as a build, in lowercase.
    fn add(&mut self, sample: &RepositorySample, builds: &BTreeSet<String>, now: Timestamp) {
        let has_build = |contexts: &BTreeSet<String>| contexts.iter().any(|name| builds.contains(&name.to_lowercase()));
        let mut lacks_build = !has_build(&sample.contexts);
        if lacks_build && !sample.is_incomplete {
            self.list_for(sample).push(sample.name.clone());
        }

        let mut pending = Vec::from_iter(sample.pending.iter().filter(|(due_at, _)| *due_at <= now));
        let usual = sample.usual.of_contexts(|context| builds.contains(context));
        for awaited in &sample.awaited {
            let unbuilt = awaited.commits.iter().take_while(|(_, contexts)| !has_build(contexts));
            let unbuilt = Vec::from_iter(unbuilt.map(|(commit, _)| commit));
            let Some(head) = UnbuiltHead::among(&sample.name, &unbuilt, &usual) else { continue };

            lacks_build |= head.pull_request.is_none();
            pending.retain(|(_, other)| other.pull_request != head.pull_request);
            let list = if awaited.due_at <= now { &mut self.unbuilt } else { &mut self.too_recent };
            let usual_context = sample.usual_context(&usual, unbuilt[0]).unwrap_or_default();
            list.push(UnbuiltHead {
                reason: awaited.reason.clone(),
                last_build_at: awaited.last_build_at,
                due_at: Some(awaited.due_at),
                facts: HeadFacts { usual_context, has_usual_ci: awaited.has_usual_ci, ..head.facts },
                ..head
            });
        }

        self.unfinished.extend(pending.into_iter().map(|(_, head)| head.clone()));
        self.idle_workflows.extend(sample.idle_workflows(lacks_build));
    }

    /// The list for a repository without a build.
    fn list_for(&mut self, sample: &RepositorySample) -> &mut Vec<String> {
        if !sample.contexts.iter().all(|context| is_auxiliary(context)) {
            &mut self.with_other_ci
        } else if sample.has_start_failure || !sample.workflows.is_empty() {
            &mut self.with_idle_ci
        } else {
            &mut self.without_ci
        }
    }
}

impl UnbuiltHead {
    /// `unbuilt` has a head and its parents since the last build. The first that is not excused decides.
    fn among(repository: &str, unbuilt: &[&SampledHead], usual: &UsualBuilds) -> Option<Self> {
        let head = unbuilt.first()?;
        let deciding = unbuilt.iter().find(|commit| usual.judge(commit) != HeadVerdict::Excused)?;
        (usual.judge(deciding) == HeadVerdict::Missing).then(|| Self::new(repository, head, deciding))
    }

    /// The head of `chain` if its newest build is pending, with the deadline for the result.
    fn pending(
        repository: &str,
        chain: &[SampledHead],
        known: &UsualBuilds,
        glob: &ContextGlob,
        has_usual_ci: bool,
    ) -> Option<(Timestamp, Self)> {
        let head = chain.first()?;
        let result_within = head.result_within?;

        let mut read = chain.iter().take_while(|commit| !commit.is_unread && !commit.is_partial);
        let built = read.find(|commit| commit.is_built(glob))?;
        let status = known.pending_status(built)?;

        let finding = Self::new(repository, head, built);
        let finding = Self {
            reason: Some(format!("{} is pending", status.context)),
            last_build_at: Some(status.created_at),
            facts: HeadFacts { usual_context: status.context.clone(), has_usual_ci, ..finding.facts },
            ..finding
        };
        Some((status.created_at.checked_add(result_within).ok()?, finding))
    }

    /// `deciding` is the head, or the commit beneath it that makes it a finding.
    fn new(repository: &str, head: &SampledHead, deciding: &SampledHead) -> Self {
        let ancestor = UnbuiltAncestor { commit: deciding.commit.clone(), title: deciding.title.clone() };
        Self {
            repository: repository.to_owned(),
            pull_request: head.pull_request,
            branch: head.branch.clone(),
            commit: head.commit.clone(),
            title: head.title.clone(),
            changed_at: Some(head.changed_at),
            url: head.url.clone(),
            unbuilt_ancestor: (ancestor.commit != head.commit).then_some(ancestor),
            reason: None,
            last_build_at: None,
            ref_name: head.pull_request_ref.clone().unwrap_or_else(|| format!("refs/heads/{}", head.branch)),
            due_at: None,
            facts: HeadFacts {
                author: deciding.person.clone(),
                is_from_fork: head.is_from_fork,
                ..HeadFacts::default()
            },
        }
    }
}

/// A scheduled run is attached to a head, but is not its build. Nor is a run that executed nothing.
fn has_run(report: &Report) -> bool {
    report.trigger() != Some(Trigger::Unrelated) && report.origin.start_failure.is_none()
}

fn contexts_of<'r>(reports: impl IntoIterator<Item = &'r Report>) -> BTreeSet<String> {
    reports.into_iter().filter(|report| has_run(report)).map(|report| report.status.context.clone()).collect()
}

/// All contexts, beginning with those that the most repositories have.
fn contexts_by_spread(samples: &[RepositorySample]) -> Vec<&str> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for context in samples.iter().flat_map(|sample| &sample.contexts) {
        *counts.entry(context.as_str()).or_default() += 1;
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    counts.into_iter().map(|(context, _)| context).collect()
}
