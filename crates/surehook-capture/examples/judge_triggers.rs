//! Lets a script compare the reader of triggers with the runs of a real forge.
//!
//! `judge_triggers github|gitea GIT_DIR` reads one [`Question`] from each line of its input. It responds with a line of
//! JSON that has the verdict for each workflow by its path, or with `null` if the workflows cannot be read.
//! The repository's `surehook.repositoryId` must be the nil UUID.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::Path;

use gix::ObjectId;
use jiff::Timestamp;
use serde::Deserialize;
use surehook_capture::capture::directory;
use surehook_capture::payload::facts::{self, Limits};
use surehook_capture::payload::known::KnownCommits;
use surehook_capture::payload::native::{self, Numbers, Push};
use surehook_capture::payload::objects::Objects;
use surehook_capture::repository::workflows;
use surehook_core::model::builds::triggers::{ActionsDialect, TriggerVerdict};
use surehook_core::model::builds::{BuildTarget, Update, UpdateKind};
use uuid::Uuid;

const ID: Uuid = Uuid::nil();

/// An update of the repository.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Question {
    /// `before` is absent if the push creates the ref.
    Push { r#ref: String, before: Option<String>, after: String },
    /// A pull request that is opened or has a new head. `target` is the name of a branch of the repository.
    PullRequest { target: String, head: String, listed_paths: Option<Vec<String>> },
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let (dialect, git_dir) = match &arguments[..] {
        [forge, git_dir] if forge == "github" => (ActionsDialect::Github, Path::new(git_dir)),
        [forge, git_dir] if forge == "gitea" => (ActionsDialect::Gitea, Path::new(git_dir)),
        _ => return Err("usage: judge_triggers github|gitea GIT_DIR".into()),
    };

    for line in std::io::stdin().lines() {
        let update = match serde_json::from_str(&line?)? {
            Question::Push { r#ref, before, after } => push(git_dir, &r#ref, before.as_deref(), &after)?,
            Question::PullRequest { target, head, listed_paths } => pull_request(target, head, listed_paths),
        };
        let input = update.trigger_input(None).ok_or("the update is neither a branch, a tag nor a pull request")?;

        let judged = workflows::judge(git_dir, ID, dialect, &input, &BTreeSet::new());
        let verdicts: Option<BTreeMap<_, _>> =
            judged.map(|judged| judged.files.into_iter().map(|file| (file.path, describe(file.verdict))).collect());
        println!("{}", serde_json::to_string(&verdicts)?);
    }
    Ok(())
}

/// The update as the checks of builds get it: from the event that capture renders.
fn push(git_dir: &Path, name: &str, before: Option<&str>, after: &str) -> Result<Update, Box<dyn Error>> {
    let repository = directory::open(git_dir, ID)?;
    let name = name.as_bytes();
    let after = parse_id(after)?;
    let before = before.map_or(Ok(after.kind().null()), parse_id)?;

    let limits = Limits::default();
    let update = facts::Update { name, before, after };
    let facts = facts::read_update(&mut Objects::new(&repository), update, &mut KnownCommits::default(), &limits);

    let push = Push {
        repository_id: ID,
        default_branch: None,
        name,
        before,
        after,
        reconstructed: false,
        facts: &facts,
        pusher: None,
        push_options: &[],
    };
    let numbers = Numbers { event_id: ID, sequence: 1, sequence_epoch: ID, repository_name: "app" };
    let event = serde_json::from_slice(&native::render(&push, &numbers, &limits))?;
    Ok(Update::of_push(ID, Timestamp::UNIX_EPOCH, event).ok_or("the push leads to no commit")?)
}

fn pull_request(target_branch: String, head: String, listed_paths: Option<Vec<String>>) -> Update {
    let target = BuildTarget {
        event_id: ID,
        repository_id: ID,
        ref_name: "refs/pull/1/head".to_owned(),
        after_sha: head.clone(),
        commit_sha: head,
        sequence: 0,
        pushed_at: Timestamp::UNIX_EPOCH,
    };
    Update { kind: UpdateKind::Advance, target_branch: Some(target_branch), listed_paths, ..Update::of_target(target) }
}

fn parse_id(hex: &str) -> Result<ObjectId, String> {
    ObjectId::from_hex(hex.as_bytes()).map_err(|error| format!("{hex} is not an object id: {error}"))
}

fn describe(verdict: TriggerVerdict) -> String {
    match verdict {
        TriggerVerdict::Starts => "starts".to_owned(),
        TriggerVerdict::Excluded(exclusion) => format!("excluded by {exclusion:?}").to_lowercase(),
        TriggerVerdict::Unknown => "unknown".to_owned(),
    }
}
