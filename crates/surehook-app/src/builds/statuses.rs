//! Records and reads commit statuses.

use std::time::Duration;

use serde::Deserialize;
use surehook_capture::repository::commit;
pub use surehook_capture::repository::commit::{CommitObject, CommitSignature};
use surehook_core::blocking;
pub use surehook_core::model::builds::status::{CommitStatus, StatusState};
use surehook_outbox::store::operate::history::EventSelection;
use surehook_runtime::admission::MemoryRefusal;
use surehook_store::pushes::search::{self, PushFilter};
use surehook_store::repositories;
use tokio::sync::Semaphore;

pub use super::sql::statuses::StatusRepository;
use super::sql::statuses::{self, CONTEXTS_MAX, NewStatus, PER_CONTEXT_MAX};
use crate::access::{Actor, authenticate_any};
use crate::{App, AppError};

/// A commit object can have 32 MiB, and its size is not known before it is read.
static COMMIT_READS: Semaphore = Semaphore::const_new(2);
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) const CONTEXT_CHARS_MAX: usize = 255;
const URL_BYTES_MAX: usize = 2048;
/// A longer text is shortened, because rejecting it would lose the result of a build.
const TEXT_CHARS_MAX: usize = 1000;

/// The body of a request that creates a status. As at GitHub, other fields are ignored.
#[derive(Debug, Deserialize)]
pub struct StatusReport {
    state: StatusState,
    context: Option<String>,
    description: Option<String>,
    target_url: Option<String>,
}

/// The holder of any valid token, with access to statuses only.
pub struct Reporter {
    app: App,
    actor: Actor,
}

impl Reporter {
    pub async fn authenticate(system: &App, token: &str) -> Result<Self, AppError> {
        Ok(Self { actor: authenticate_any(system, token).await?, app: system.clone() })
    }

    /// The name of the token.
    pub fn name(&self) -> String {
        plain(&self.actor.name)
    }

    /// Finds a repository by its name, or by the names in its GitHub payloads. `~` may stand for a slash.
    ///
    /// Two repositories can have the same names in payloads. The one to which `commit` was pushed then comes first.
    pub async fn repository(&self, path: &str, commit: &str) -> Result<Option<StatusRepository>, AppError> {
        let path = path.strip_suffix(".git").unwrap_or(path).replace('~', "/");
        let token_id = self.actor.token_id.unwrap_or_default();
        let name = path.rsplit('/').next().unwrap_or_default();

        let mut found = statuses::repositories_named(&self.app.database, token_id, name).await?;
        found.retain(|StatusRepository { identity, .. }| {
            let (owner, name) = identity.owner_and_name();
            [identity.name.as_str(), format!("{owner}/{name}").as_str()]
                .iter()
                .any(|known| known.eq_ignore_ascii_case(&path))
        });

        found.sort_by_key(|repository| (!repository.can_report, repository.identity.name != path));
        if let (true, Some(sha)) = (found.len() > 1, full_sha(commit)) {
            let filter = PushFilter { commit: Some(sha), ..PushFilter::default() };
            for repository in &found {
                let selection = EventSelection::new(Some(vec![repository.repository_id.to_string()]), 1);
                if !search::keys(&self.app.database, &filter, &selection).await?.is_empty() {
                    return Ok(Some(repository.clone()));
                }
            }
        }
        Ok(found.into_iter().next())
    }

    /// Records a status. The commit need not be known, because a CI server may build a merge of its own.
    pub async fn report(
        &self,
        repository: &StatusRepository,
        sha: &str,
        report: StatusReport,
    ) -> Result<CommitStatus, AppError> {
        if !repository.can_report {
            return Err(AppError::forbidden("This token cannot report statuses.")
                .hint(format!("Create one that can: surehook token create --status {}", repository.identity.name)));
        }

        let sha = full_sha(sha).ok_or_else(|| AppError::invalid("sha must be a commit id of 40 or 64 hex digits."))?;
        let context = report.context.as_deref().map(str::trim).filter(|text| !text.is_empty()).unwrap_or("default");
        if context.chars().count() > CONTEXT_CHARS_MAX || context.contains(char::is_control) {
            return Err(AppError::invalid(format!(
                "context must be one line of at most {CONTEXT_CHARS_MAX} characters."
            )));
        }
        let target_url = report.target_url.as_deref().map(str::trim).filter(|url| !url.is_empty());
        if target_url.is_some_and(|url| url.len() > URL_BYTES_MAX || url.contains(char::is_control)) {
            return Err(AppError::invalid(format!("target_url must be one line of at most {URL_BYTES_MAX} bytes.")));
        }

        let description = report.description.as_deref().map(plain);
        let creator = self.name();
        let description = description.as_deref();
        let status = NewStatus { sha: &sha, state: report.state, context, description, target_url, creator: &creator };

        super::sql::statuses::make_room(&self.app.database, repository.repository_id).await?;
        statuses::insert(&self.app.database, repository.repository_id, &status).await?.ok_or_else(|| {
            AppError::invalid(format!(
                "A commit can have at most {CONTEXTS_MAX} contexts, each with at most {PER_CONTEXT_MAX} statuses."
            ))
        })
    }

    /// The commit that an id, a branch or a tag names.
    pub async fn commit(&self, repository: &StatusRepository, name: &str) -> Result<String, AppError> {
        if let Some(sha) = full_sha(name) {
            return Ok(sha);
        }
        let found = statuses::resolve_commit(&self.app.database, repository.repository_id, name).await?;
        found.ok_or_else(|| AppError::not_found(format!("There is no commit, branch or tag named {name:.200}.")))
    }

    /// Reads the commit that an id, a branch, a tag or `HEAD` names. A token that cannot read the repository gets
    /// only object ids.
    ///
    /// Clients ask for a commit before they report on it. One that may exist, but that this server cannot read, is
    /// therefore returned with only its id.
    pub async fn commit_object(&self, repository: &StatusRepository, name: &str) -> Result<CommitObject, AppError> {
        let database = &self.app.database;
        let id = repository.repository_id;
        let sha = match full_sha(name) {
            Some(sha) => Some(sha),
            None => statuses::resolve_commit(database, id, name).await?,
        };

        let wanted = sha.clone().unwrap_or_else(|| name.to_owned());
        let stored = repositories::find_by_id(database, id).await?;
        let turn = tokio::time::timeout(COMMIT_WAIT_MAX, COMMIT_READS.acquire()).await;
        let turn = turn.map_err(|_| MemoryRefusal::Busy)?;
        let read = match stored.zip(self.app.storage_root().ok()) {
            Some((stored, root)) => blocking::run(move || commit::read(&stored.git_dir(&root), id, &wanted)).await.ok(),
            None => None,
        };
        drop(turn);

        let is_absent = match read {
            Some(Ok(Some(commit))) if repository.can_read => return Ok(commit),
            Some(Ok(Some(CommitObject { sha, tree, parents, .. }))) => {
                return Ok(CommitObject { sha, tree, parents, ..CommitObject::default() });
            }
            Some(Ok(None)) => true,
            Some(Err(_)) | None => false,
        };
        match sha {
            Some(sha) if !is_absent || statuses::may_exist_elsewhere(database, id, &sha).await? => {
                Ok(CommitObject { sha, ..CommitObject::default() })
            }
            _ => Err(AppError::invalid(format!("No commit found for SHA: {name:.200}"))),
        }
    }

    /// The statuses at an offset and up to a limit, newest first.
    pub async fn list(
        &self,
        repository: &StatusRepository,
        sha: &str,
        range: (i64, i64),
    ) -> Result<Vec<CommitStatus>, AppError> {
        Ok(statuses::page(&self.app.database, repository.repository_id, sha, range).await?)
    }

    pub async fn latest(&self, repository: &StatusRepository, sha: &str) -> Result<Vec<CommitStatus>, AppError> {
        Ok(statuses::latest(&self.app.database, repository.repository_id, sha).await?)
    }
}

fn full_sha(text: &str) -> Option<String> {
    let is_id = matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    (is_id && text.bytes().any(|digit| digit != b'0')).then(|| text.to_ascii_lowercase())
}

/// One line that is safe to print on a terminal.
pub(crate) fn plain(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).map(|character| if character.is_control() { ' ' } else { character }).collect()
}
