//! Waits for the first fetches of a connection's repositories, and shows their progress.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use surehook_app::forges::{ForgeView, SavedForge};
use surehook_app::{AppError, WithWarnings};
use surehook_core::files::size_words;

use super::text;
use crate::cli::client::Client;
use crate::cli::output::{CliError, Out, count, span_words, warn};

/// The time between lines of progress, if they cannot overwrite each other.
const LOG_EVERY: Duration = Duration::from_secs(5);
/// A command does not wait for first fetches that the budget makes take longer than this.
const FETCH_WAIT_MAX_S: u64 = 20 * 60;
const WARNINGS_MAX: usize = 10;

/// The option of the commands that can find new repositories.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct WaitArgs {
    /// Leave the first fetches to the server, instead of waiting for them
    #[arg(long)]
    no_wait: bool,
}

/// Prints a saved change if the command is interrupted, because the hook's secret is shown only once.
pub(super) struct UnprintedChange {
    pub(super) saved: WithWarnings<SavedForge>,
    pub(super) out: Out,
    pub(super) text: fn(&SavedForge) -> String,
    pub(super) is_interrupted: bool,
}

impl Drop for UnprintedChange {
    fn drop(&mut self) {
        if self.is_interrupted {
            // The command is ending, and has nowhere else to report an error.
            let _ = self.out.with_warnings(&self.saved, self.text);
        }
    }
}

impl WaitArgs {
    /// Returns the connection after the wait, if there is one.
    pub(super) async fn wait(self, client: Client<'_>, forge: ForgeView) -> Result<ForgeView, AppError> {
        if self.no_wait { Ok(leave_to_server(forge)) } else { wait_for_fetches(client, forge).await }
    }

    /// Waits, and prints a saved change.
    pub(super) async fn wait_and_print(
        self,
        client: Client<'_>,
        saved: WithWarnings<SavedForge>,
        out: Out,
        text: fn(&SavedForge) -> String,
    ) -> Result<(), CliError> {
        let mut change = UnprintedChange { saved, out, text, is_interrupted: true };
        self.wait_for_change(client, &mut change.saved).await;
        change.is_interrupted = false;
        out.with_warnings(&change.saved, text)
    }

    /// Waits, and updates a saved change. A failure of the wait is only a warning.
    pub(super) async fn wait_for_change(self, client: Client<'_>, saved: &mut WithWarnings<SavedForge>) {
        match self.wait(client, saved.value.forge.clone()).await {
            Ok(forge) => saved.value.forge = forge,
            Err(error) => {
                saved.warnings.push(format!("the server will fetch the remaining repositories: {error}").into());
            }
        }
    }
}

/// Says on standard error how much the first fetches will download.
pub(super) fn print_estimate(forge: &ForgeView) {
    match forge.unfetched_bytes {
        // A forge lists a new or tiny repository with the size 0.
        Some(bytes) => eprintln!("The first fetches will download about {}.", size_words(bytes.max(1))),
        None if forge.pending > 0 => {
            eprintln!("The forge lists no sizes. A first fetch stops before it fills the disk.");
        }
        None => {}
    }
}

/// Waits until a fetch of each new repository has succeeded or failed, and shows the progress on standard error.
pub(crate) async fn wait_for_fetches(client: Client<'_>, mut forge: ForgeView) -> Result<ForgeView, AppError> {
    if forge.pending == 0 {
        return Ok(forge);
    }
    if forge.budget.first_fetches_s > FETCH_WAIT_MAX_S {
        return Ok(leave_to_server(forge));
    }
    let ForgeView { pending, budget, .. } = &forge;
    if budget.first_fetches_s > 0 {
        eprintln!(
            "Fetching {} takes about {} within the request budget. You can interrupt this command; the server \
             fetches the rest.",
            count(*pending, "repository", "repositories"),
            span_words(budget.first_fetches_s)
        );
    }
    let is_terminal = std::io::stderr().is_terminal();
    let print = |forge: &ForgeView| match (is_terminal, forge.pending) {
        // The escape sequence erases the rest of a longer line.
        (true, 0) => eprintln!("{}\x1b[K", text::progress(forge)),
        (true, _) => eprint!("{}\x1b[K\r", text::progress(forge)),
        (false, _) => eprintln!("{}", text::progress(forge)),
    };
    print(&forge);
    let name = forge.name.clone();
    let fetch = async {
        while forge.pending > 0 {
            forge = client.advance_forge(&name).await?;
            if is_terminal || forge.pending == 0 {
                print(&forge);
            }
        }
        Ok::<_, AppError>(())
    };
    // One step can take as long as the largest repository, which is the one to name.
    let report = async {
        loop {
            tokio::time::sleep(LOG_EVERY).await;
            if let Ok(current) = client.show_forge(&name).await {
                print(&current);
            }
        }
    };
    tokio::select! {
        fetched = Box::pin(fetch) => fetched?,
        () = Box::pin(report) => {}
    }
    for skipped in forge.skipped.iter().filter(|skipped| !skipped.is_persistent).take(WARNINGS_MAX) {
        warn(&format!("{} will be retried: {}", skipped.name, skipped.reason));
    }
    Ok(forge)
}

fn leave_to_server(forge: ForgeView) -> ForgeView {
    if forge.pending > 0 {
        let duration = match forge.budget.first_fetches_s {
            0 => String::new(),
            seconds => format!(" within the request budget, which takes about {}", span_words(seconds)),
        };
        let pending = count(forge.pending, "repository", "repositories");
        warn(&format!("the server will fetch {pending}{duration}; see: surehook forge show {}", forge.name));
    }
    forge
}
