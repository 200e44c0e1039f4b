//! Compares an expected status with a sample of existing heads. The result is only shown: it never pages or rescues.

mod contexts;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::contexts::glob_for;
pub(super) use self::contexts::is_auxiliary;
use super::precedent::{BuildCause, Precedents};
use super::status::Trigger;
use super::{ContextGlob, Report, UpdateClass};

/// The most contexts in the findings. Whoever can report statuses chooses them.
const CONTEXTS_MAX: usize = 100;
/// After this many heads that only another CI server has built, older ones are unlikely to differ.
const FOREIGN_BUILDS_MAX: usize = 2;

/// A commit of a branch.
#[derive(Clone, Debug)]
pub struct BranchCommit {
    pub id: String,
    pub committed_at: Timestamp,
    pub has_skip_marker: bool,
}

/// A present or former head of the default branch or of a pull request.
#[derive(Clone, Debug)]
pub struct SampledHead {
    pub branch: String,
    pub pull_request: Option<i64>,
    pub commit: String,
    /// When its first status is due. `None` if it needs no build, and only shows what the CI server usually does.
    pub due_at: Option<Timestamp>,
    pub reports: Vec<Report>,
}

/// What the heads of one repository show. It does not keep their statuses, of which there can be thousands.
#[derive(Clone, Debug, Default)]
pub struct RepositorySample {
    pub name: String,
    /// Some of its results could not be read.
    pub is_incomplete: bool,
    contexts: BTreeSet<String>,
    precedents: Precedents,
    awaited: Vec<AwaitedHead>,
}

#[derive(Clone, Debug)]
struct AwaitedHead {
    head: UnbuiltHead,
    class: UpdateClass,
    due_at: Timestamp,
    contexts: BTreeSet<String>,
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
}

impl SampledHead {
    /// Whether a CI server has reported a matching status.
    pub fn is_built(&self, glob: &ContextGlob) -> bool {
        contexts_of(&self.reports).iter().any(|context| glob.matches(context) && !is_auxiliary(context))
    }

    fn cause(&self) -> BuildCause {
        let class = match self.pull_request {
            Some(_) => UpdateClass::PullRequest,
            None => UpdateClass::SpecialBranch(self.branch.clone()),
        };
        BuildCause { class, name: self.branch.clone(), from: None, until: Timestamp::MAX, is_documentation: false }
    }
}

/// Whether these heads of one class show what is usual, so that no older one has to be read.
pub fn is_conclusive(heads: &[SampledHead], glob: &ContextGlob) -> bool {
    let has_any_build = |head: &&SampledHead| contexts_of(&head.reports).iter().any(|context| !is_auxiliary(context));
    heads.iter().any(|head| head.is_built(glob)) || heads.iter().filter(has_any_build).count() >= FOREIGN_BUILDS_MAX
}

impl RepositorySample {
    /// `others` are statuses of any of its commits, such as those of tags.
    pub fn new(name: &str, heads: &[SampledHead], others: &[Report]) -> Self {
        let mut sample = Self { name: name.to_owned(), contexts: contexts_of(others), ..Self::default() };
        for head in heads {
            let causes = heads.iter().filter(|other| other.commit == head.commit).map(SampledHead::cause);
            sample.precedents.learn(&head.reports, &Vec::from_iter(causes));
            let contexts = contexts_of(&head.reports);
            sample.contexts.extend(contexts.iter().cloned());
            let Some(due_at) = head.due_at else { continue };
            let unbuilt = UnbuiltHead {
                repository: name.to_owned(),
                pull_request: head.pull_request,
                branch: head.branch.clone(),
                commit: head.commit.clone(),
            };
            sample.awaited.push(AwaitedHead { head: unbuilt, class: head.cause().class, due_at, contexts });
        }
        sample
    }

    /// Whether reading it has failed before any head showed a build.
    pub fn is_unread(&self) -> bool {
        self.is_incomplete && self.precedents.0.is_empty()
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
            findings.add(sample, &builds, now);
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
        let mut usual = sample.precedents.clone();
        usual.0.retain(|(_, context)| builds.contains(context));
        for awaited in &sample.awaited {
            if usual.has(&awaited.class) && !has_build(&awaited.contexts) {
                let list = if awaited.due_at <= now { &mut self.unbuilt } else { &mut self.too_recent };
                list.push(awaited.head.clone());
            }
        }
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
