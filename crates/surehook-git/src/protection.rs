//! Protects branches from force pushes and deletion.
//!
//! Only a hook can examine the commits of a push before its refs move. The hook is the same everywhere, and gets the
//! patterns with each push, so the database remains their only source.

use std::io;
use std::path::Path;

use rustix::fs::{Access, access};

use super::command::Git;
use super::hooks;
use super::owner::Owner;

const HOOK: &str = include_str!("protection.sh");
const PATTERNS_KEY: &str = "surehook.protectedBranches";
pub const PATTERN_BYTES_MAX: usize = 255;

/// Parses a branch name in which `*` matches any text. Git forbids the shell's other pattern characters in names.
pub fn parse_pattern(text: &str) -> Option<String> {
    let text = text.trim();
    let pattern = text.strip_prefix("refs/heads/").unwrap_or(text);
    let example = format!("refs/heads/{}", pattern.replace('*', "x"));
    // Lists and exclusions are valid names, so they would be accepted and protect nothing.
    let is_misleading = pattern.starts_with("refs/") || pattern.starts_with('!') || pattern.contains([',', '{', '|']);
    let is_valid = pattern.len() <= PATTERN_BYTES_MAX && gix::refs::FullName::try_from(example).is_ok();
    (is_valid && !is_misleading).then(|| pattern.to_owned())
}

/// Installs the hook, and returns the setting that activates it for one push. Fails if Git would not run the hook.
pub async fn enforce(git: &Git, repository: &Path, patterns: &[String]) -> io::Result<(&'static str, String)> {
    if git.effective_value(repository, "core.hooksPath").await.map_err(io::Error::other)?.is_some() {
        return Err(io::Error::other("core.hooksPath is set; unset it"));
    }
    let repository = repository.to_owned();
    // Git runs as the repository's owner, and would skip a hook that this account cannot reach.
    surehook_core::blocking::run(move || Owner::read(&repository, || install(&repository.join("hooks")))).await???;
    Ok((PATTERNS_KEY, patterns.join(" ")))
}

fn install(directory: &Path) -> io::Result<()> {
    let path = directory.join("pre-receive");
    if hooks::read_executable(&path).as_deref() != Some(HOOK) {
        if path.exists() && !std::fs::read_to_string(&path).is_ok_and(|text| text.contains(PATTERNS_KEY)) {
            return Err(io::Error::other("hooks/pre-receive already exists; rename it to pre-receive.local"));
        }
        std::fs::create_dir_all(directory)?;
        // `write` does not replace this hook, and removing it first would let a running push skip the check.
        let staging = tempfile::tempdir_in(directory)?;
        let staged = staging.path().join("pre-receive");
        hooks::write(&staged, HOOK)?;
        std::fs::rename(staged, &path)?;
    }
    access(&path, Access::EXEC_OK).map_err(|_| io::Error::other("hooks cannot run; mount the storage without noexec"))
}
