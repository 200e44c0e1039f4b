//! The facts about one push or pull request that decide which statuses count for it.

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::ci_files::CiFile;
use super::class::{UpdateClass, is_only_documentation};
use super::status::Report;
use super::triggers::{TriggerEvent, TriggerInput};
use crate::model::endpoints::filter::{SKIP_OPTION, has_skip_marker};
use crate::model::pushes::payload::{Commit, OPTIONS_SHORTENED, PushEvent};

/// The accounts of the tokens that workflows get. Their updates start no workflow.
pub const WORKFLOW_ACCOUNTS: [&str; 3] = ["github-actions[bot]", "gitea-actions", "forgejo-actions"];
/// The start of the names of the branches on which GitHub's merge queue builds.
pub(crate) const MERGE_QUEUE: &str = "gh-readonly-queue/";
/// The most commits before its head that are considered as the heads of pushes which an event combines.
const INNER_HEADS_MAX: usize = 20;
/// A CI server that reports a build as soon as it has the webhook does so within this time.
pub(crate) const REPORT_DELAY_MAX: SignedDuration = SignedDuration::from_secs(15);

/// Orders the pushes of a repository: the time, then the sequence number.
pub(crate) type PushOrder = (Timestamp, i64);

/// A push, or a head of a pull request, that a CI server can build.
#[derive(Clone, Debug)]
pub struct BuildTarget {
    pub event_id: Uuid,
    pub repository_id: Uuid,
    pub ref_name: String,
    /// For an annotated tag, the tag object.
    pub after_sha: String,
    pub commit_sha: String,
    /// 0 for a pull request.
    pub sequence: i64,
    pub pushed_at: Timestamp,
}

impl BuildTarget {
    pub fn is_pull_request(&self) -> bool {
        self.sequence == 0
    }

    pub fn order(&self) -> PushOrder {
        (self.pushed_at, self.sequence)
    }

    pub(crate) fn names(&self, sha: &str) -> bool {
        sha == self.commit_sha || sha == self.after_sha
    }
}

/// What an update asks of a CI server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateKind {
    /// A fast-forward, or a new head of a pull request. It needs its own build.
    Advance,
    /// It needs its own build, although its commit is usually old.
    Tag,
    /// A branch that is created or forced, or a pull request that is reopened or leaves draft. Any build of its commit
    /// will do, unless it is forced.
    Reset,
    /// A reset that lists no commits, so a CI server may rightly build nothing, unless it is forced.
    NoCommits,
}

/// A [`BuildTarget`] with the facts that decide which statuses count for it.
#[derive(Clone, Debug)]
pub struct Update {
    pub target: BuildTarget,
    pub kind: UpdateKind,
    pub class: UpdateClass,
    /// It is known to be a push that creates its ref.
    pub is_created: bool,
    /// It discards commits, as a rollback does.
    pub is_forced: bool,
    /// A tag has none, because many CI servers build the tag of a marked commit.
    pub skip: SkipRequest,
    /// The name by which a forge attributes a build to it: its branch or tag, or a pull request's source branch.
    pub branch: String,
    pub is_from_fork: bool,
    /// It happened between this time and `target.pushed_at`, when surehook learned of it.
    pub earliest_at: Timestamp,
    /// The other commits that it brought.
    pub inner_commits: Vec<String>,
    /// Those of them that are first parents of its head, and so can have been the head of the branch.
    pub inner_heads: Vec<String>,
    /// The commit that its branch had before.
    pub previous_head: Option<String>,
    /// It is known to change only documentation, apart from pushes with a skip marker that its event may include.
    pub is_documentation: bool,
    /// If its event may end with separate pushes of documentation, the head before those.
    pub head_before_documentation: Option<String>,
    /// The paths of the [`CiFile`]s that it deletes, if it is a push.
    pub deleted_ci_files: Vec<String>,
    /// It is a push that only a poll has found.
    pub is_pusher_unknown: bool,
    /// It is known to be one push, by another account than a workflow's.
    pub is_ordinary_push: bool,
    /// Its event may combine several pushes.
    pub may_be_combined: bool,
    /// The target branch of a pull request, if it is known.
    pub target_branch: Option<String>,
    /// The branch that the whole stack of a pull request targets.
    pub stack_base: Option<String>,
    /// See [`TriggerInput::listed_paths`].
    pub listed_paths: Option<Vec<String>>,
    /// For a pull request whose build has become missing, the ids of the usual workflows that it need not start.
    pub excluded_workflows: Vec<String>,
    /// It is a pull request that the forge has since moved to another target branch, without an event.
    pub is_retargeted: bool,
}

impl Update {
    /// `None` for a deletion, and for a ref that leads to no commit.
    pub fn of_push(event_id: Uuid, pushed_at: Timestamp, push: PushEvent) -> Option<Self> {
        let kind = kind_of(&push);
        let branch = push.short_name().to_owned();
        let class = UpdateClass::of(&push.name, push.repository.default_branch.as_deref());
        let skip = if class.is_tag() { SkipRequest::None } else { SkipRequest::of(&push) };
        let inner_heads = inner_heads(&push);

        // The commits of a force push do not show the changes that it discards.
        let is_forced = push.forced && !push.created;
        let are_files_known = push.lists_all_files() && !is_forced;
        // A commit with a skip marker may have been a push of its own.
        let unskipped = push.commits.iter().filter(|commit| !push.reconstructed || !has_skip_marker(&commit.message));
        let is_documentation = are_files_known && is_only_documentation(unskipped.flat_map(changed_paths));
        let head_before_documentation = head_before_documentation(&push).filter(|_| are_files_known);
        let removed = push.commits.iter().flat_map(|commit| &commit.removed);
        let deleted_ci_files = removed.filter(|path| CiFile::of(path, None).is_some()).cloned().collect();

        let previous_head = if push.created || class.is_tag() { None } else { Some(push.before) };
        let commit_sha = match push.head_commit {
            _ if push.deleted => return None,
            Some(commit) => commit.id,
            None if push.incomplete.is_empty() => return None,
            // The event is incomplete, so its head may be a commit that was not read.
            None => push.after.clone(),
        };
        let inner_commits = push.commits.into_iter().map(|commit| commit.id).filter(|id| *id != commit_sha).collect();

        let target = BuildTarget {
            event_id,
            repository_id: push.repository.id,
            ref_name: push.name,
            after_sha: push.after,
            commit_sha,
            sequence: push.sequence,
            pushed_at,
        };

        Some(Self {
            kind,
            class,
            is_created: push.created,
            is_forced,
            skip,
            branch,
            inner_commits,
            inner_heads,
            previous_head,
            is_documentation,
            head_before_documentation,
            deleted_ci_files,
            is_pusher_unknown: push.pusher.is_none(),
            is_ordinary_push: !push.reconstructed
                && push.pusher.is_some_and(|pusher| !WORKFLOW_ACCOUNTS.contains(&pusher.name.as_str())),
            may_be_combined: push.reconstructed,
            ..Self::of_target(target)
        })
    }

    /// For a target of which nothing more is known, as after its event has expired. Only the statuses that follow it count.
    pub fn of_target(target: BuildTarget) -> Self {
        Self {
            kind: UpdateKind::Tag,
            class: UpdateClass::of(&target.ref_name, None),
            is_created: false,
            is_forced: false,
            skip: SkipRequest::None,
            branch: short_ref_name(&target.ref_name).to_owned(),
            is_from_fork: false,
            earliest_at: target.pushed_at,
            inner_commits: Vec::new(),
            inner_heads: Vec::new(),
            previous_head: None,
            is_documentation: false,
            head_before_documentation: None,
            deleted_ci_files: Vec::new(),
            is_pusher_unknown: false,
            is_ordinary_push: false,
            may_be_combined: false,
            target_branch: None,
            stack_base: None,
            listed_paths: None,
            excluded_workflows: Vec::new(),
            is_retargeted: false,
            target,
        }
    }

    /// The class whose builds are its precedents.
    pub fn precedent_class(&self) -> UpdateClass {
        if self.is_documentation { self.class.documentation() } else { self.class.clone() }
    }

    /// What the triggers of workflows see of it. `built_head` is the newest commit beneath the head that has a build of
    /// its own, and so was pushed earlier. `None` if the event that the forge saw is unknown, or is neither a push nor a
    /// pull request.
    pub fn trigger_input(&self, built_head: Option<&str>) -> Option<TriggerInput> {
        let event = if self.class == UpdateClass::PullRequest {
            let target = self.target_branch.clone().filter(|_| !self.is_retargeted)?;
            TriggerEvent::PullRequest {
                target,
                stack_base: self.stack_base.clone(),
                is_new_head: self.kind == UpdateKind::Advance,
            }
        } else if self.class.is_tag() {
            TriggerEvent::Tag(self.branch.clone())
        } else if self.branch.starts_with(MERGE_QUEUE) {
            // `merge_group` starts its workflows, whatever their filters for pushes say.
            return None;
        } else {
            TriggerEvent::Branch(self.target.ref_name.strip_prefix("refs/heads/")?.to_owned())
        };

        let mut bases = Vec::new();
        let inner_heads = if self.may_be_combined { &self.inner_heads[..] } else { &[] };
        if self.kind == UpdateKind::Advance && inner_heads.len() < INNER_HEADS_MAX {
            bases.extend(inner_heads.iter().chain(&self.previous_head).cloned());
        }
        if let Some(built) = bases.iter().position(|base| Some(base.as_str()) == built_head) {
            bases.truncate(built + 1);
        }
        Some(TriggerInput {
            event,
            head: self.target.commit_sha.clone(),
            bases,
            listed_paths: self.listed_paths.clone(),
        })
    }

    /// Whether it can remove a workflow for the whole repository, and not only for one ordinary branch.
    pub fn retires_workflow(&self) -> bool {
        !self.deleted_ci_files.is_empty() && self.class.is_special_branch()
    }

    /// Whether it is a force push that needs its own build: a rollback deploys nothing until its commit is built again.
    /// A CI server that `shares_builds` builds no commit twice.
    pub(crate) fn needs_rebuild(&self, shares_builds: bool) -> bool {
        self.is_forced && !shares_builds
    }

    /// Whether a build that started at this time cannot have waited since the update.
    pub(crate) fn is_directly_followed_by(&self, started_at: Timestamp) -> bool {
        started_at.duration_since(self.target.pushed_at) <= REPORT_DELAY_MAX
    }

    /// The commits that may have been the heads of earlier pushes which its event combines, newest first.
    pub fn combined_heads(&self) -> &[String] {
        if !self.may_be_combined || self.previous_head.is_none() {
            return &[];
        }
        &self.inner_heads[..self.inner_heads.len().min(INNER_HEADS_MAX)]
    }

    /// Its commit, and the others that a CI server can have built for it.
    pub fn possible_heads(&self) -> impl Iterator<Item = &str> {
        [&self.target.commit_sha].into_iter().chain(&self.inner_heads).map(String::as_str)
    }

    /// Every object whose statuses can concern it.
    pub fn commits(&self) -> impl Iterator<Item = &String> {
        [&self.target.commit_sha, &self.target.after_sha].into_iter().chain(&self.inner_commits)
    }
}

impl Report {
    /// Whether its trigger, if that is known, allows it to be the build of such an update.
    pub(crate) fn fits(&self, class: &UpdateClass) -> bool {
        self.trigger().is_none_or(|trigger| class.fits(trigger))
    }

    /// Whether the forge says that it is a build of another ref.
    pub(crate) fn excludes(&self, update: &Update) -> bool {
        self.origin.branch.as_ref().is_some_and(|branch| *branch != update.branch)
    }
}

/// Whether the author of an update has asked for no build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipRequest {
    None,
    Whole,
    /// The head has a marker, but the event may combine its push with an earlier one that has none.
    LastPush,
    /// The head has no marker, but the event may combine its push with an earlier one that has.
    EarlierPush,
}

impl SkipRequest {
    pub(crate) fn is_in_head(self) -> bool {
        matches!(self, Self::Whole | Self::LastPush)
    }

    pub fn of(push: &PushEvent) -> Self {
        let is_marked = |commit: &Commit| has_skip_marker(&commit.message);
        let has_option = push.push_options.iter().any(|option| option == SKIP_OPTION);
        if !has_option && !push.head_commit.as_ref().is_some_and(is_marked) {
            let heads = inner_heads(push);
            let has_marked_head = push.commits.iter().any(|commit| heads.contains(&commit.id) && is_marked(commit));
            return if push.reconstructed && has_marked_head { Self::EarlierPush } else { Self::None };
        }

        let mut earlier = push.commits.iter().filter(|commit| commit.id != push.after);
        let are_all_marked = !push.commits_truncated && earlier.all(is_marked);
        if push.reconstructed && !are_all_marked { Self::LastPush } else { Self::Whole }
    }
}

/// The name of a branch or tag without its prefix.
pub fn short_ref_name(name: &str) -> &str {
    name.strip_prefix("refs/heads/").or(name.strip_prefix("refs/tags/")).unwrap_or(name)
}

pub(crate) fn changed_paths(commit: &Commit) -> impl Iterator<Item = &String> {
    [&commit.added, &commit.removed, &commit.modified].into_iter().flatten()
}

fn kind_of(push: &PushEvent) -> UpdateKind {
    let is_complete = push.incomplete.iter().all(|reason| reason == OPTIONS_SHORTENED);
    if push.tag().is_some() {
        UpdateKind::Tag
    } else if !push.created && !push.forced {
        UpdateKind::Advance
    } else if push.total_commits == 0 && is_complete {
        UpdateKind::NoCommits
    } else {
        UpdateKind::Reset
    }
}

fn head_before_documentation(push: &PushEvent) -> Option<String> {
    let commit = first_parents(push).find(|commit| !is_only_documentation(changed_paths(commit)))?;
    (push.reconstructed && push.branch().is_some() && commit.id != push.after).then(|| commit.id.clone())
}

/// The head, and those of its first parents that the push has brought.
pub(crate) fn first_parents(push: &PushEvent) -> impl Iterator<Item = &Commit> {
    let first_parent = |commit: &&Commit| push.commits.iter().find(|other| Some(&other.id) == commit.parents.first());
    std::iter::successors(push.head_commit.as_ref(), first_parent).take(1 + INNER_HEADS_MAX)
}

fn inner_heads(push: &PushEvent) -> Vec<String> {
    first_parents(push).skip(1).map(|commit| commit.id.clone()).collect()
}
