//! The heads that a check reads, and the alert's verdict about each.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

use super::{contexts_of, has_run, is_auxiliary};
use crate::model::builds::excuses::Excuses;
use crate::model::builds::keys::UpdateKeys;
use crate::model::builds::precedent::{BuildCause, Precedents};
use crate::model::builds::record::BuildRecord;
use crate::model::builds::reporter::Reporter;
use crate::model::builds::stops::is_ci_file;
use crate::model::builds::verdict::{BuildStart, OverdueBuild, Precedent, Verdict};
use crate::model::builds::{ContextGlob, Ending, Report, SkipRequest, UpdateClass, is_only_documentation};
use crate::model::endpoints::filter::has_skip_marker;

/// After this many heads that only another CI server has built, older ones are unlikely to differ.
const FOREIGN_BUILDS_MAX: usize = 2;
const TITLE_CHARS_MAX: usize = 100;
const NAMED_BYSTANDERS_MAX: usize = 3;

/// A commit of a branch.
#[derive(Clone, Debug)]
pub struct BranchCommit {
    pub id: String,
    pub title: String,
    /// `None` if the forge names none.
    pub author: Option<String>,
    pub committer: String,
    pub committed_at: Timestamp,
    pub has_skip_marker: bool,
}

/// A present or former head of the default branch or of a pull request. In a list, each commit of the default branch is
/// followed by its first parent.
#[derive(Clone, Debug, Default)]
pub struct SampledHead {
    pub branch: String,
    pub pull_request: Option<i64>,
    pub commit: String,
    pub title: String,
    /// The name of the committer, or the account of a pull request's author.
    pub person: String,
    /// Its committer is not its author, as after a merge in the forge.
    pub has_other_author: bool,
    pub changed_at: Timestamp,
    pub url: Option<String>,
    pub has_skip_marker: bool,
    /// The files that it changes. `None` if they are unknown.
    pub paths: Option<Vec<String>>,
    /// The files that it deletes, if they were read.
    pub removed_paths: Vec<String>,
    /// When its first status is due. `None` if it cannot be a finding, and only shows what the CI server usually does.
    pub due_at: Option<Timestamp>,
    /// The time allowed for its result. `None` if a pending build is no finding.
    pub result_within: Option<SignedDuration>,
    pub reports: Vec<Report>,
    /// The statuses that prove no build, because its class has a usual CI server. See [`UsualBuilds::mark_bystanders`].
    pub bystander_ids: BTreeSet<i64>,
    /// It has more results than `reports`.
    pub is_partial: bool,
    /// Its results have not been requested.
    pub is_unread: bool,
}

/// What is known about the builds of one repository.
#[derive(Clone, Debug, Default)]
pub struct UsualBuilds {
    pub precedents: Precedents,
    pub excuses: Excuses,
    /// The alert's record, without its updates.
    pub record: BuildRecord,
}

/// What the lack of a commit's build means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadVerdict {
    Missing,
    /// It needs no build, but its parent may.
    Excused,
    /// Nothing is known against it or its parents: its results are unknown, or its skip marker may cover them all.
    Unproven,
}

impl BranchCommit {
    pub fn new(id: String, author: Option<String>, committer: String, committed_at: Timestamp, message: &str) -> Self {
        Self {
            id,
            title: title_of(message),
            author,
            committer,
            committed_at,
            has_skip_marker: has_skip_marker(message),
        }
    }
}

impl SampledHead {
    /// Whether a CI server has reported a matching status.
    pub fn is_built(&self, glob: &ContextGlob) -> bool {
        self.proofs().any(|report| glob.matches(&report.status.context) && Reporter::of(report) == Reporter::CiServer)
    }

    /// Whether it still has the result of a build from this time or earlier.
    pub fn was_built_by(&self, time: Timestamp) -> bool {
        self.proofs().any(|report| Reporter::of(report) == Reporter::CiServer && report.status.created_at <= time)
    }

    /// Whether it has a run of one of the workflows that its forge lists.
    pub fn has_workflow_run(&self) -> bool {
        self.reports.iter().any(|report| report.origin.workflow_id().is_some())
    }

    pub fn deletes_ci_file(&self) -> bool {
        self.removed_paths.iter().any(|path| is_ci_file(path))
    }

    /// The statuses that can be its build.
    pub(super) fn proofs(&self) -> impl Iterator<Item = &Report> {
        self.reports.iter().filter(|report| has_run(report) && !self.bystander_ids.contains(&report.status.status_id))
    }

    /// Why the statuses that it has are no build, as a clause.
    pub(super) fn describe_bystanders(&self) -> Option<String> {
        for report in self.reports.iter().rev() {
            if let Some(failure) = report.origin.start_failure {
                return Some(format!("the run {} executed nothing: {}", report.status.context, failure.describe()));
            }
        }

        let bystanders = self.reports.iter().filter(|report| self.bystander_ids.contains(&report.status.status_id));
        let contexts = Vec::from_iter(contexts_of(bystanders).into_iter().take(NAMED_BYSTANDERS_MAX));
        (!contexts.is_empty()).then(|| format!("only {} reported", contexts.join(", ")))
    }

    pub fn is_documentation(&self) -> bool {
        is_only_documentation(self.paths.iter().flatten())
    }

    pub(super) fn class(&self) -> UpdateClass {
        match self.pull_request {
            Some(_) => UpdateClass::PullRequest,
            None => UpdateClass::of(&format!("refs/heads/{}", self.branch), Some(&self.branch)),
        }
    }

    pub fn keys(&self) -> UpdateKeys {
        match (self.pull_request, self.paths.as_deref()) {
            (Some(_), paths) => UpdateKeys::of_pull_request(Some(&self.person), paths),
            (None, Some(paths)) => UpdateKeys::of_change(self.class(), &self.person, paths),
            (None, None) => UpdateKeys::unknown(self.class()),
        }
    }

    /// `next` follows it in the list. The statuses of a parent show that its child was pushed alone.
    fn cause(&self, next: Option<&Self>) -> BuildCause {
        let is_pushed_alone = next.is_some_and(|parent| parent.pull_request.is_none() && !parent.reports.is_empty());
        BuildCause {
            class: self.class(),
            name: self.branch.clone(),
            from: None,
            until: Timestamp::MAX,
            is_documentation: is_pushed_alone && self.is_documentation(),
        }
    }
}

impl UsualBuilds {
    /// Adds the precedents that these heads prove.
    pub fn with(&self, heads: &[SampledHead]) -> Self {
        let mut usual = self.clone();
        for head in heads.iter().filter(|head| !head.reports.is_empty()) {
            let same = heads.iter().enumerate().filter(|(_, other)| other.commit == head.commit);
            let causes = Vec::from_iter(same.map(|(index, other)| other.cause(heads.get(index + 1))));
            usual.precedents.learn(&Vec::from_iter(head.proofs().cloned()), &causes);
        }
        usual
    }

    /// Keeps the precedents of some contexts, which are in lowercase.
    pub fn of_contexts(&self, is_kept: impl Fn(&str) -> bool) -> Self {
        let mut usual = self.clone();
        usual.precedents.0.retain(|(_, context)| is_kept(context));
        usual
    }

    /// Whether a head lacks a context that its class usually has. Otherwise no glob can make it a finding.
    pub fn expect_more_of(&self, head: &SampledHead) -> bool {
        let own = BTreeSet::from_iter(contexts_of(head.proofs()).iter().map(|context| context.to_lowercase()));
        self.of_contexts(|context| !own.contains(context)).precedents.has(&head.class())
    }

    /// What the alert would decide if this head were pushed alone, and its build never started.
    pub fn judge(&self, head: &SampledHead) -> HeadVerdict {
        if head.is_partial || head.is_unread {
            return HeadVerdict::Unproven;
        }

        let class = if head.is_documentation() { head.class().documentation() } else { head.class() };
        let build = OverdueBuild {
            start: BuildStart::Unreported,
            skip: if head.has_skip_marker { SkipRequest::Whole } else { SkipRequest::None },
            precedent: Precedent::of(&self.precedents, &class, &self.excuses, &head.keys()),
            is_only_sender: false,
            has_doubtful_build: false,
            rescue: None,
            // A check waits for no further facts.
            age: SignedDuration::MAX,
            within_s: 0,
        };

        match build.decide() {
            Verdict::Miss(_) | Verdict::Rescue => HeadVerdict::Missing,
            Verdict::Dismiss(Ending::SkipRequested) | Verdict::Wait => HeadVerdict::Unproven,
            Verdict::Dismiss(_) => HeadVerdict::Excused,
        }
    }
}

/// Whether these heads of one class show what is usual, so that no older one has to be read.
pub fn is_conclusive(heads: &[SampledHead], glob: &ContextGlob) -> bool {
    let has_any_build = |head: &&SampledHead| contexts_of(head.proofs()).iter().any(|context| !is_auxiliary(context));
    heads.iter().any(|head| head.is_built(glob)) || heads.iter().filter(has_any_build).count() >= FOREIGN_BUILDS_MAX
}

/// The start of a text's first line, without control characters.
pub fn title_of(text: &str) -> String {
    let line = text.trim().lines().next().unwrap_or_default();
    format!("{line:.TITLE_CHARS_MAX$}").replace(char::is_control, " ")
}
