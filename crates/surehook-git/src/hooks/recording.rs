//! Finds out whether Git runs a hook that records each committed ref update. Blocking and read-only.

use std::path::Path;

use rustix::fs::{Access, access};

use super::{PAUSED, POST_RECEIVE, REFERENCE_TRANSACTION, is_recording, read, records};

/// Whether the hooks record an account's ref updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recording {
    /// Git runs our hook itself.
    Certain,
    /// Git runs another hook, whose text suggests that it runs ours.
    Possible,
    Impossible(Obstacle),
}

/// Why the hooks record no ref updates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("core.hooksPath keeps Git from running surehook's hook")]
    HooksPath,
    #[error("hooks/reference-transaction is not surehook's hook")]
    OtherHook,
    #[error("surehook's hook is missing or cannot be executed")]
    NotExecutable,
    #[error("not every pusher can write to surehook-pushes/")]
    RecordsNotWritable,
}

impl Recording {
    /// `hooks_path` is the account's `core.hooksPath`.
    pub(crate) fn of(git_dir: &Path, hooks_path: Option<&Path>) -> Self {
        let own = git_dir.join("hooks");
        let directory = hooks_path.map_or_else(|| own.clone(), |path| git_dir.join(path));
        let is_elsewhere = hooks_path.is_some() && directory.canonicalize().ok() != own.canonicalize().ok();
        let hook = directory.join(REFERENCE_TRANSACTION);

        let is_paused = !is_elsewhere && can_record(&git_dir.join(PAUSED));
        let recording = if can_record(&hook) || is_paused {
            Self::Certain
        } else if may_run_ours(&directory, &own, is_elsewhere) {
            Self::Possible
        } else if is_elsewhere {
            return Self::Impossible(Obstacle::HooksPath);
        } else if can_execute(&hook) {
            return Self::Impossible(Obstacle::OtherHook);
        } else {
            return Self::Impossible(Obstacle::NotExecutable);
        };

        if records::directory(git_dir).is_dir() { recording } else { Self::Impossible(Obstacle::RecordsNotWritable) }
    }
}

/// Whether a hook in `directory` seems to run a recording hook in `own`, as those of Gitea and Forgejo do.
fn may_run_ours(directory: &Path, own: &Path, is_elsewhere: bool) -> bool {
    let runs_ours = |name: &str, ours: &str| {
        let code = code_of(&directory.join(name));
        let in_directory = own.join(format!("{name}.d/{ours}"));
        if is_elsewhere && !may_name_hooks(&code) {
            return false;
        }
        (names_a_directory(&code) && can_record(&in_directory)) || (is_elsewhere && can_record(&own.join(name)))
    };
    runs_ours(REFERENCE_TRANSACTION, "surehook") || runs_ours(POST_RECEIVE, "surehook-record")
}

/// The lines of a hook that are not comments. Empty if it cannot run.
fn code_of(hook: &Path) -> String {
    let text = if can_execute(hook) { read(hook).unwrap_or_default() } else { String::new() };
    Vec::from_iter(text.lines().filter(|line| !line.trim_start().starts_with('#'))).join("\n")
}

/// Whether the code can lead to a repository's `hooks`. A doubt counts as yes, because reflogs can reject a push.
fn may_name_hooks(code: &str) -> bool {
    let is_separator = |character: char| !character.is_alphanumeric() && !"._-".contains(character);
    code.contains("hooks/") || code.split(is_separator).any(|name| name == "hooks")
}

/// Whether the code has a word that ends in `.d`.
fn names_a_directory(code: &str) -> bool {
    code.split(".d").skip(1).any(|rest| !rest.starts_with(char::is_alphanumeric))
}

fn can_record(hook: &Path) -> bool {
    can_execute(hook) && is_recording(hook)
}

/// Git makes the same check, which also fails on a file system that is mounted `noexec`.
fn can_execute(hook: &Path) -> bool {
    access(hook, Access::EXEC_OK).is_ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::Obstacle::{HooksPath, NotExecutable, OtherHook};
    use super::Recording::{Certain, Impossible, Possible};
    use super::*;
    use crate::hooks::{install_recording, write};

    const OWN: &str = "hooks/reference-transaction";
    const CENTRAL: &str = "central/reference-transaction";

    #[test]
    fn only_our_own_hook_is_certain_to_record() {
        let forgejo = r#"for hook in "./hooks/${0##*/}.d"/*; do "$hook"; done"#;
        let each = r#"for hook in "$0.d"/*; do "$hook"; done"#;
        for (hooks_path, others, expected) in [
            (None, &[][..], Certain),
            (Some("./hooks"), &[], Certain),
            (None, &[("hooks/pre-receive", "true"), ("hooks/post-receive", "true")], Certain),
            (None, &[(OWN, "true")], Impossible(OtherHook)),
            (None, &[(OWN, "true"), ("hooks/post-receive", "curl ci.dev # no")], Impossible(OtherHook)),
            (None, &[(OWN, "# hooks.d/*"), ("hooks/reference-transaction.d/a", "")], Impossible(OtherHook)),
            (None, &[(OWN, each), ("hooks/reference-transaction.d/a", "")], Possible),
            (None, &[(OWN, "true"), ("hooks/post-receive", each)], Possible),
            (Some("/dev/null"), &[], Impossible(HooksPath)),
            (Some(""), &[], Impossible(HooksPath)),
            (Some("central"), &[(CENTRAL, each)], Impossible(HooksPath)),
            (Some("central"), &[(CENTRAL, "git-hooks --webhooks >>/var/log/hooks.log")], Impossible(HooksPath)),
            (Some("central"), &[(CENTRAL, r#"exec "hooks/${0##*/}" "$@""#)], Possible),
            (Some("central"), &[(CENTRAL, r#"dir="$GIT_DIR/hooks"; exec "$dir/${0##*/}" "$@""#)], Possible),
            (Some("central"), &[("central/post-receive", forgejo)], Possible),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let git_dir = directory.path();
            for name in ["refs", "hooks"] {
                fs::create_dir(git_dir.join(name)).unwrap();
            }
            for (path, code) in others {
                fs::create_dir_all(git_dir.join(path).parent().unwrap()).unwrap();
                write(&git_dir.join(path), &format!("#!/bin/sh\n{code}\n")).unwrap();
            }
            install_recording(git_dir).unwrap();

            assert_eq!(Recording::of(git_dir, hooks_path.map(Path::new)), expected, "{hooks_path:?} {others:?}");
            if expected == Certain {
                fs::rename(git_dir.join(OWN), git_dir.join(PAUSED)).unwrap();
                assert_eq!(Recording::of(git_dir, None), Certain);
                fs::remove_file(git_dir.join(PAUSED)).unwrap();
                assert_eq!(Recording::of(git_dir, None), Impossible(NotExecutable));
            }
        }
    }
}
