//! Searches for precedents, for the endpoints that expect only usual builds.
//!
//! A *survey* runs when an update without a precedent arrives, and again when it reports. It reads the statuses of a few
//! existing heads of the same class, each only once, and stores what they and the update's own statuses prove. It waits
//! while only a fifth of the forge's rate limit is left.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use surehook_capture::repository::heads::{self, RefHeads};
use surehook_capture::repository::pull_request;
use surehook_core::model::builds::precedent::{BuildCause, Precedents};
use surehook_core::model::builds::{Update, UpdateClass, is_only_documentation, short_ref_name};
use surehook_forge::{LatestPulls, ListedPull};
use surehook_outbox::internal::endpoints::BuildDeadline;
use surehook_outbox::{Database, DatabaseError};
use surehook_store::builds::facts;
use surehook_store::builds::precedents::{self, DueSurvey};
use surehook_store::builds::status_reads::{self, ForgeSource};
use uuid::Uuid;

use super::heads::read_repository;
use super::reader::{ExtraRead, READ_TIME_MAX, ReadError, client_of, read_now};

/// The existing heads that are read for one class.
const SAMPLED_HEADS_MAX: usize = 8;

/// One survey of one repository.
struct Survey<'a> {
    database: &'a Database,
    due: &'a DueSurvey,
    deadline: &'a BuildDeadline,
    source: Option<ForgeSource>,
    refs: Vec<RefHeads>,
    listed: LatestPulls,
}

/// Runs the surveys that are due for a storage's repositories.
pub(super) async fn run_due(
    database: &Database,
    storage_id: Uuid,
    deadlines: &[BuildDeadline],
    started: Instant,
) -> Result<(), DatabaseError> {
    let usual = deadlines.iter().filter(|deadline| deadline.expects_only_usual);
    let endpoint_ids = Vec::from_iter(usual.map(|deadline| deadline.endpoint_id));
    if endpoint_ids.is_empty() {
        return Ok(());
    }
    for due in precedents::due(database, storage_id, &endpoint_ids).await? {
        let Some(deadline) = deadlines.iter().find(|deadline| deadline.endpoint_id == due.endpoint_id) else {
            continue;
        };
        let is_complete = match Box::pin(survey(database, &due, deadline)).await {
            Ok(is_complete) => is_complete,
            Err(ReadError::Database(error)) => return Err(error),
            // The reads of the builds themselves report a forge that fails.
            Err(ReadError::Forge(_)) => false,
        };
        precedents::finish(database, &due, is_complete).await?;
        if started.elapsed() >= READ_TIME_MAX {
            break;
        }
    }
    Ok(())
}

/// Returns whether everything could be read.
async fn survey(database: &Database, due: &DueSurvey, deadline: &BuildDeadline) -> Result<bool, ReadError> {
    let known = precedents::of_repository(database, due.repository_id).await?;
    let matching = known.clone().matching(&deadline.context);
    let mut updates = facts::updates(database, &due.event_ids).await?;
    if !matching.are_provisional(&deadline.context) {
        updates.retain(|update| matching.are_incomplete_for(update));
    }
    if updates.is_empty() {
        return Ok(true);
    }
    let Some(mut refs) = read_repository(database, due.repository_id, heads::list).await? else { return Ok(false) };
    for update in &updates {
        assign_previous_head(&mut refs, update);
    }
    let source = status_reads::source(database, due.repository_id).await?;
    let mut listed = LatestPulls::default();
    if let Some(source) = &source {
        let client = client_of(database, source.connection_id).await?.keeping_reserve();
        listed = client.latest_pull_requests(source.upstream_id, &source.name).await?;
    }
    let survey = Survey { database, due, deadline, source, refs, listed };
    let mut commits = BTreeSet::from_iter(updates.iter().flat_map(|update| survey.sample(update)));
    let is_complete = survey.read_statuses(&commits).await?;
    commits.extend(updates.iter().flat_map(Update::possible_heads));
    survey.learn(&Vec::from_iter(commits), &known).await?;
    Ok(is_complete)
}

impl Survey<'_> {
    /// The existing heads that can show a precedent for an update.
    fn sample<'s>(&'s self, update: &'s Update) -> Vec<&'s str> {
        let mut commits = Vec::from_iter(update.previous_head.as_deref());
        if update.class == UpdateClass::PullRequest {
            commits.extend(self.listed.pulls.iter().filter_map(head_of));
        }
        // The head of each ref comes before the former heads of any.
        for depth in 0..SAMPLED_HEADS_MAX {
            let alike = self.refs.iter().filter(|heads| heads.class == update.class);
            commits.extend(alike.filter_map(|heads| heads.commits.get(depth)).map(String::as_str));
        }
        commits.retain(|commit| *commit != update.target.commit_sha);
        commits.truncate(SAMPLED_HEADS_MAX);
        commits
    }

    /// Returns false if the forge fails, or the budget for extra reads is spent.
    async fn read_statuses(&self, commits: &BTreeSet<&str>) -> Result<bool, ReadError> {
        let Some(source) = &self.source else { return Ok(true) };
        let client = client_of(self.database, source.connection_id).await?.keeping_reserve();
        for commit in commits {
            if status_reads::request_first(self.database, source.repository_id, commit).await?
                && read_now(self.database, client.clone(), source, commit, Duration::ZERO).await? == ExtraRead::Failed
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn learn(&self, commits: &[&str], known: &Precedents) -> Result<(), DatabaseError> {
        let repository_id = self.due.repository_id;
        let statuses = facts::statuses_of(self.database, repository_id, commits).await?;
        let reported = Vec::from_iter(statuses.keys().map(String::as_str));
        let updates = precedents::updates_naming(self.database, repository_id, &reported).await?;
        let documentation = self.former_documentation_pushes(&reported).await?;
        let mut cases = Vec::new();
        for (commit, mut reports) in statuses {
            reports.retain(|report| report.status.created_at <= self.due.captured_until);
            cases.push((reports, self.causes(&commit, &updates, documentation.contains(&commit))));
        }
        // The clear cases help to explain the others.
        cases.sort_by_key(|(_, causes)| causes.len());
        let mut learned = known.clone();
        for (reports, causes) in &cases {
            learned.learn(reports, causes);
        }
        // The number of precedents is limited, so those that this endpoint needs come first.
        let needed = learned.clone().matching(&self.deadline.context);
        let mut new = Vec::from_iter(learned.0.difference(&known.0));
        new.sort_by_key(|precedent| !needed.0.contains(*precedent));
        for (class, context) in new {
            precedents::insert(self.database, repository_id, class, context).await?;
        }
        Ok(())
    }

    /// Those of the `reported` commits that change only documentation, and were pushed alone to a special branch. The
    /// statuses of the parent show that it was the head before.
    async fn former_documentation_pushes(&self, reported: &[&str]) -> Result<Vec<String>, DatabaseError> {
        let special = self.refs.iter().filter(|heads| heads.class.is_special_branch());
        let mut pairs = Vec::new();
        for pair in special.flat_map(|heads| heads.commits.windows(2)) {
            if pair.iter().all(|commit| reported.contains(&commit.as_str())) {
                pairs.push((pair[0].clone(), pair[1].clone()));
            }
        }
        let read = move |git_dir: &Path, id| {
            pairs.retain(|(commit, parent)| {
                let paths = pull_request::read(git_dir, id, commit, Some(parent)).and_then(|head| head.paths);
                is_only_documentation(paths.iter().flatten())
            });
            Some(Vec::from_iter(pairs.into_iter().map(|(commit, _)| commit)))
        };
        Ok(read_repository(self.database, self.due.repository_id, read).await?.unwrap_or_default())
    }

    /// Everything that can have started a build of the commit. `is_documentation` applies to pushes without an event.
    fn causes(&self, commit: &str, updates: &[Update], is_documentation: bool) -> Vec<BuildCause> {
        let seen = Vec::from_iter(updates.iter().filter(|update| update.possible_heads().any(|head| head == commit)));
        let mut causes =
            Vec::from_iter(seen.iter().map(|update| BuildCause::of_update(update, self.deadline.within_s)));
        let first_seen_at = seen.iter().map(|update| update.earliest_at).min().unwrap_or(Timestamp::MAX);
        for heads in self.refs.iter().filter(|heads| heads.commits.iter().any(|head| head == commit)) {
            // A ref that was forced back has had the commit before.
            if !seen.iter().any(|update| update.target.ref_name == heads.ref_name && !update.is_forced) {
                let name = short_ref_name(&heads.ref_name).to_owned();
                causes.push(BuildCause {
                    class: heads.class.clone(),
                    name,
                    from: None,
                    until: first_seen_at,
                    is_documentation: is_documentation && heads.class.is_special_branch(),
                });
            }
        }
        if causes.iter().all(|cause| cause.class != UpdateClass::PullRequest) {
            causes.extend(self.unrelayed_pull_request(commit, &causes));
        }
        causes
    }

    /// A pull request that has or may have had the commit as its head, although surehook has no event of that.
    fn unrelayed_pull_request(&self, commit: &str, refs: &[BuildCause]) -> Option<BuildCause> {
        let branches = Vec::from_iter(refs.iter().filter(|cause| cause.class == UpdateClass::OrdinaryBranch));
        let is_for_commit = |pull: &&ListedPull| {
            head_of(pull) == Some(commit) || branches.iter().any(|branch| pull.branch.as_ref() == Some(&branch.name))
        };
        let class = UpdateClass::PullRequest;
        match self.listed.pulls.iter().filter(is_for_commit).min_by_key(|pull| pull.created_at) {
            Some(pull) => {
                let name = pull.branch.clone().unwrap_or_default();
                Some(BuildCause { class, name, from: pull.created_at, until: Timestamp::MAX, is_documentation: false })
            }
            None => {
                let branch = branches.first()?;
                let until = self.listed.incomplete_until?.min(branch.until);
                Some(BuildCause { class, name: branch.name.clone(), from: None, until, is_documentation: false })
            }
        }
    }
}

/// An update shows which branch had a commit, whereas the history only suggests it.
fn assign_previous_head(refs: &mut [RefHeads], update: &Update) {
    let Some(previous) = &update.previous_head else { return };
    for heads in refs {
        if heads.ref_name == update.target.ref_name {
            heads.commits.push(previous.clone());
        } else if update.is_forced && update.class.is_special_branch() && heads.commits.first() != Some(previous) {
            heads.commits.retain(|commit| commit != previous);
        }
    }
}

pub(super) fn head_of(pull: &ListedPull) -> Option<&str> {
    pull.state.as_ref().map(|state| state.head.as_str()).filter(|head| !head.is_empty())
}
