//! Lets commands take a revision of the current clone in place of a commit id.

use surehook_app::pushes::labels::parse_commit;
use surehook_git::working_copy;

/// The commit that `--commit` names. Exits with a usage error if it names none.
pub(crate) async fn resolve_commit_option(value: Option<String>) -> Option<String> {
    let text = value?;
    // Digits stand for themselves, even if a branch has that name.
    if let Ok(commit) = parse_commit(&text) {
        return Some(commit);
    }
    let commit = resolve_revision(&text).await;
    if commit.is_none() {
        let message = "--commit takes at least 7 digits of a commit id, or a revision of the current clone\n";
        clap::Error::raw(clap::error::ErrorKind::ValueValidation, message).exit();
    }
    commit
}

/// The commit that a revision names in the current clone. Elsewhere, the digits of a commit id stand for themselves.
pub(crate) async fn resolve_revision(revision: &str) -> Option<String> {
    working_copy::commit(revision).await.or_else(|| parse_commit(revision).ok())
}
