//! Reads the user's clone in the current directory: commits, the remote and its credential.
//!
//! Unlike the server's Git processes, these keep the user's environment, configuration and terminal.

use std::io::IsTerminal as _;
use std::process::Stdio;

use secrecy::SecretString;
use tokio::io::AsyncWriteExt as _;
use url::Url;

/// The id of the commit that `revision` names.
pub async fn commit(revision: &str) -> Option<String> {
    git(&["rev-parse", "--verify", "--quiet", "--end-of-options", &format!("{revision}^{{commit}}")], "").await
}

/// The URL to which `git push` pushes the current branch, or else that of the only remote.
pub async fn push_url() -> Option<String> {
    let branch = git(&["symbolic-ref", "--quiet", "--short", "HEAD"], "").await.unwrap_or_default();
    let mut names = Vec::new();
    for key in [format!("branch.{branch}.pushRemote"), "remote.pushDefault".into(), format!("branch.{branch}.remote")] {
        names.extend(git(&["config", "--get", &key], "").await);
    }
    names.push("origin".into());
    names.extend(git(&["remote"], "").await.filter(|remotes| !remotes.contains('\n')));
    for name in names {
        if let Some(url) = git(&["remote", "get-url", "--push", "--", &name], "").await {
            return Some(url);
        }
    }
    None
}

/// The password that Git would send to `url`: from the URL itself, a credential helper, or a prompt on a terminal.
pub async fn password(url: &Url) -> Option<SecretString> {
    let fields = git(&["credential", "fill"], &format!("url={url}\n\n")).await?;
    fields.lines().find_map(|line| line.strip_prefix("password=")).filter(|text| !text.is_empty()).map(Into::into)
}

/// The output of a command, or `None` if it fails or Git is not installed.
async fn git(arguments: &[&str], input: &str) -> Option<String> {
    #[expect(clippy::disallowed_methods, reason = "git::command would clear the user's environment")]
    let mut command = tokio::process::Command::new(surehook_core::config::default_git_program());
    if !std::io::stdin().is_terminal() {
        command.env("GIT_TERMINAL_PROMPT", "0");
    }
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let mut child = command.spawn().ok()?;
    child.stdin.take()?.write_all(input.as_bytes()).await.ok()?;
    let output = child.wait_with_output().await.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim_end_matches('\n').to_owned())
}
