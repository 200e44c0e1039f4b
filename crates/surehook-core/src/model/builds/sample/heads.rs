//! The heads that a check reads, and the alert's verdict about each.

use std::borrow::Cow;
use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use surehook_outbox::model::send_mode::SendMode;

use super::{contexts_of, has_run};
use crate::model::builds::decision::queue::Queue;
use crate::model::builds::decision::rule::Rule;
use crate::model::builds::decision::step::{RequestedFacts, StoredBuild, UsualFacts, step};
use crate::model::builds::facts::ci_files::CiFile;
use crate::model::builds::facts::class::{UpdateClass, is_only_documentation};
use crate::model::builds::facts::context_glob::ContextGlob;
use crate::model::builds::facts::gathered::BuildFacts;
use crate::model::builds::facts::keys::UpdateKeys;
use crate::model::builds::facts::reporter::{Reporter, is_auxiliary};
use crate::model::builds::facts::status::{CommitStatus, Report};
use crate::model::builds::facts::update::{BuildTarget, SkipRequest, Update};
use crate::model::builds::labels::recorded::FormerHead;
use crate::model::builds::labels::roles::LabeledFacts;
use crate::model::builds::policy::{BuildPolicy, ExpectedBuilds};
use crate::model::builds::usual::actions::ActionsOutlook;
use crate::model::builds::usual::memories::UsualBuilds;
use crate::model::builds::usual::precedent::BuildCause;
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
    /// The ref under which the forge keeps that pull request.
    pub pull_request_ref: Option<String>,
    pub is_from_fork: bool,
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
    /// What the triggers of the workflows say about it, if they were read.
    pub actions: ActionsOutlook,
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

    /// A check does not read their contents, so the names of workflows are unknown.
    pub fn deleted_ci_files(&self) -> Vec<CiFile> {
        self.removed_paths.iter().filter_map(|path| CiFile::of(path, None)).collect()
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

    pub(super) fn former(&self) -> FormerHead {
        let ref_name = match self.pull_request {
            Some(number) => format!("refs/pull/{number}/head"),
            None => format!("refs/heads/{}", self.branch),
        };
        FormerHead { commit: self.commit.clone(), ref_name, branch: self.branch.clone(), is_shared: false }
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

        let update = Update {
            skip: if head.has_skip_marker { SkipRequest::Whole } else { SkipRequest::None },
            is_documentation: head.is_documentation(),
            // It may be, and then shares no build with a branch.
            is_from_fork: true,
            ..head.former().update(&head.class(), Timestamp::UNIX_EPOCH)
        };
        let push = update.target.clone();
        let policy =
            BuildPolicy { expect_builds: ExpectedBuilds::Usual, send: SendMode::Never, ..BuildPolicy::default() };
        let labeled = BuildFacts::of_update(update, Vec::new()).label(policy, &Self::default());

        match self.decide_overdue(&labeled, &push, head) {
            Some((Rule::NoStatus, _)) => HeadVerdict::Missing,
            Some((Rule::Skipped, _)) | None => HeadVerdict::Unproven,
            Some(_) => HeadVerdict::Excused,
        }
    }

    /// The rule and the status that decide a head's build after all deadlines. A check waits for no further facts.
    pub(super) fn decide_overdue(
        &self,
        labeled: &LabeledFacts,
        push: &BuildTarget,
        head: &SampledHead,
    ) -> Option<(Rule, Option<CommitStatus>)> {
        let usual = UsualFacts {
            learned: Cow::Borrowed(self),
            keys: head.keys().into(),
            actions: head.actions,
            is_survey_pending: false,
            is_partly_unreadable: false,
        };
        let queue = Queue::default();
        let requested = RequestedFacts { queue: Some(&queue), usual: Some(usual), rescue: None };

        let decision = step(labeled, StoredBuild::new(push, Timestamp::MAX), &requested).ok()?;
        Some((decision.rule, decision.coverage.status.cloned()))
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
