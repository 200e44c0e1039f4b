//! Compares a tag with the one of the same prefix that the hook has now.
//!
//! | The commit of the later push | The winner |
//! |---|---|
//! | Is that of the earlier push, or descends from it | The later push, whatever the names say |
//! | Is another one, as for a backport | The higher version. With equal versions, the tag that is not sent yet |

use std::path::Path;

use surehook_capture::repository::heads;
use surehook_core::model::builds::short_ref_name;
use surehook_core::model::deployments::{DeploymentState, Readiness};
use surehook_runtime::{Database, DatabaseError};

use super::sql::{Push, SentTag};
use crate::builds::read_repository;

/// The decision about a push, if one of these tags wins against it.
pub(super) async fn superseded_by(
    database: &Database,
    push: &Push,
    tags: &[SentTag],
) -> Result<Option<Readiness>, DatabaseError> {
    // A deletion deploys nothing.
    let Some(commit) = push.commit() else { return Ok(None) };
    for tag in tags {
        if wins(database, tag, push, commit).await? {
            let detail = format!("superseded by {}", short_ref_name(&tag.name));
            return Ok(Some(Readiness::new(DeploymentState::Superseded, detail)));
        }
    }
    Ok(None)
}

async fn wins(database: &Database, sent: &SentTag, push: &Push, commit: &str) -> Result<bool, DatabaseError> {
    let is_later = sent.sequence > push.event.sequence;
    // Usually both orders agree, and the repository need not be read.
    if is_later == sent.is_higher {
        return Ok(is_later);
    }
    let Some(sent_commit) = sent.commit.clone() else { return Ok(sent.is_higher) };

    let (earlier, later) = if is_later { (commit.to_owned(), sent_commit) } else { (sent_commit, commit.to_owned()) };
    let read = move |git_dir: &Path, id| heads::descends_from(git_dir, id, &later, &earlier);
    Ok(match read_repository(database, push.event.repository.id, read).await? {
        Some(true) => is_later,
        Some(false) => sent.is_higher,
        // Either tag could win, and a deployment may not guess.
        None => true,
    })
}
