//! Compares an expected status with a sample of existing heads. The result is only shown: it never pages or rescues.
//!
//! Suppose that `main` has, newest first, a change of README.md, a change of code, and a built commit. The built commit
//! is a precedent for code, but not for documentation. So the alert's verdict excuses the head, and its parent makes
//! `main` a finding. Without that parent, `main` would be none.

mod contexts;
mod heads;
mod history;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::contexts::glob_for;
pub(super) use self::contexts::is_auxiliary;
pub use self::heads::{BranchCommit, HeadVerdict, SampledHead, UsualBuilds, is_conclusive, title_of};
pub use self::history::{LATEST_COMMITS_MAX, LISTED_COMMITS_MAX, probed_depths, teaching_depths};
use super::reporter::Reporter;
use super::status::Trigger;
use super::{ContextGlob, Report};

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
    has_statuses: bool,
    contexts: BTreeSet<String>,
    usual: UsualBuilds,
    awaited: Vec<AwaitedHead>,
}

#[derive(Clone, Debug)]
struct AwaitedHead {
    due_at: Timestamp,
    /// The head, and for the default branch its first parents. Each has its contexts in place of its statuses.
    commits: Vec<(SampledHead, BTreeSet<String>)>,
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
    /// The repositories without any build.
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
    #[serde(default)]
    pub title: String,
    /// The time of the commit, or of the pull request's last change.
    pub changed_at: Option<Timestamp>,
    /// Its page in the forge.
    pub url: Option<String>,
    /// If the head itself needs no build, the commit beneath it that lacks one.
    pub unbuilt_ancestor: Option<UnbuiltAncestor>,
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

        let summarize =
            |head: &SampledHead| (SampledHead { reports: Vec::new(), ..head.clone() }, contexts_of(&head.reports));
        let mut awaited = Vec::new();
        for (index, head) in heads.iter().enumerate() {
            let Some(due_at) = head.due_at else { continue };
            let chain = heads[index..].iter().take_while(|other| other.pull_request == head.pull_request);
            awaited.push(AwaitedHead { due_at, commits: chain.map(summarize).collect() });
        }

        // A check holds the samples of all repositories, so only those that need them keep what is usual.
        let usual = if awaited.is_empty() { UsualBuilds::default() } else { known.with_history(heads, glob) };
        let has_statuses = heads.iter().any(|head| !head.reports.is_empty());
        Self { name: name.to_owned(), has_statuses, contexts, usual, awaited, ..Self::default() }
    }

    /// Whether reading it has failed before any head showed a status.
    pub fn is_unread(&self) -> bool {
        self.is_incomplete && !self.has_statuses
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
        findings.without_ci.sort();
        findings.with_other_ci.sort();
        findings
    }

    /// `builds` are the contexts that count as a build, in lowercase.
    fn add(&mut self, sample: &RepositorySample, builds: &BTreeSet<String>, now: Timestamp) {
        let has_build = |contexts: &BTreeSet<String>| contexts.iter().any(|name| builds.contains(&name.to_lowercase()));
        if !has_build(&sample.contexts) && !sample.is_incomplete {
            if sample.contexts.iter().all(|context| is_auxiliary(context)) {
                self.without_ci.push(sample.name.clone());
            } else {
                self.with_other_ci.push(sample.name.clone());
            }
        }

        let usual = sample.usual.of_contexts(|context| builds.contains(context));
        for awaited in &sample.awaited {
            let unbuilt = awaited.commits.iter().take_while(|(_, contexts)| !has_build(contexts));
            let unbuilt = Vec::from_iter(unbuilt.map(|(commit, _)| commit));
            if let Some(head) = UnbuiltHead::among(&sample.name, &unbuilt, &usual) {
                let list = if awaited.due_at <= now { &mut self.unbuilt } else { &mut self.too_recent };
                list.push(head);
            }
        }
    }
}

impl UnbuiltHead {
    /// `unbuilt` has a head and its parents since the last build. The first that is not excused decides.
    fn among(repository: &str, unbuilt: &[&SampledHead], usual: &UsualBuilds) -> Option<Self> {
        let head = unbuilt.first()?;
        let deciding = unbuilt.iter().find(|commit| usual.judge(commit) != HeadVerdict::Excused)?;
        if usual.judge(deciding) != HeadVerdict::Missing {
            return None;
        }

        let ancestor = UnbuiltAncestor { commit: deciding.commit.clone(), title: deciding.title.clone() };
        Some(Self {
            repository: repository.to_owned(),
            pull_request: head.pull_request,
            branch: head.branch.clone(),
            commit: head.commit.clone(),
            title: head.title.clone(),
            changed_at: Some(head.changed_at),
            url: head.url.clone(),
            unbuilt_ancestor: (ancestor.commit != head.commit).then_some(ancestor),
        })
    }
}

/// A scheduled run is attached to a head, but is not its build.
fn contexts_of(reports: &[Report]) -> BTreeSet<String> {
    let related = reports.iter().filter(|report| report.trigger() != Some(Trigger::Unrelated));
    related.map(|report| report.status.context.clone()).collect()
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
