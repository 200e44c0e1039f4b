//! Baseline senders for comparison: a plain hook and a textbook outbox. Both use bare repositories over `file://`.

pub mod hook;
pub mod textbook;

use anyhow::Context as _;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::json;
use uuid::Uuid;

use crate::stack::{Remote, Stack};

/// The sender under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Against {
    /// surehook
    Surehook,
    /// A post-receive hook that sends once, with a 5 s timeout
    Naive,
    /// A basic outbox: polls ten rows a second, sends inside the transaction, tries five times
    Textbook,
}

impl Against {
    /// The `post-receive` of a repository.
    pub fn hook(self, stack: &Stack, remote: &Remote) -> anyhow::Result<String> {
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let how = match self {
            Self::Surehook => anyhow::bail!("surehook installs its own hook"),
            Self::Naive => format!("--url {} --secret '{}'", stack.webhook_url(), stack.secret()),
            Self::Textbook => format!("--database '{}'", stack.sender_url()),
        };
        let log = stack.directory().join("hook.log");
        Ok(format!(
            "#!/bin/sh\nexec '{}' hook --repository {} {how} 2>> {}\n",
            program.display(),
            remote.name,
            log.display()
        ))
    }
}

/// The body of a push, as both send it.
fn payload(repository: &str, before: &str, after: &str, name: &str, sequence: Option<i64>) -> (Uuid, Vec<u8>) {
    let event_id = Uuid::new_v4();
    let body = json!({
        "event_id": event_id, "ref": name, "before": before, "after": after, "sequence": sequence,
        "repository": {"id": repository, "name": repository},
    });
    (event_id, body.to_string().into_bytes())
}
