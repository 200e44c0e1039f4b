//! `repo import`, `repo detach`, and the hidden command that an imported repository's hook runs.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use surehook_app::App;
use surehook_app::repositories::import::{self, DetachRepository, HookStatus, ImportReport, ImportRepository};
use surehook_app::wording::count;
use uuid::Uuid;

use crate::cli::client::Client;
use crate::cli::output::{CliError, Out};

/// Options of `repo import`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ImportArgs {
    /// Path of the bare repository
    pub path: PathBuf,
    /// Repository name; groups are separated by slashes [default: the directory name without .git]
    #[arg(long)]
    pub name: Option<String>,
    /// Also send a webhook for each existing ref, as if it had just been created
    #[arg(long = "send-existing")]
    pub announce: bool,
}

/// Options of the hidden command `ring`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RingArgs {
    /// The server's hook socket
    #[arg(long)]
    pub socket: PathBuf,
    /// The id of the repository
    pub repository_id: Uuid,
}

pub(super) async fn import(app: &App, args: ImportArgs, out: Out) -> Result<(), CliError> {
    let request = ImportRepository { path: args.path, name: args.name, send_existing: args.announce };
    out.with_warnings(&import::import(app, request).await?, report_text)
}

pub(super) async fn detach(client: Client<'_>, name: &str, force: bool, out: Out) -> Result<(), CliError> {
    out.with_warnings(&client.detach_repository(name, DetachRepository { force }).await?, |detached| {
        format!("Detached repository {}. Its files and recorded events are kept.", detached.name)
    })
}

/// Notifies the server of a push. The exit code shows whether a server is listening; the hook ignores it.
pub(crate) fn notify(args: &RingArgs) -> ExitCode {
    match surehook_capture::repository::hook_socket::notify(&args.socket, args.repository_id) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {}: {error}", args.socket.display());
            ExitCode::FAILURE
        }
    }
}

fn report_text(report: &ImportReport) -> String {
    let ImportReport { name, path, repository_id, owner, .. } = report;
    let refs = count(report.refs, "ref", "refs");
    let events = count(report.events, "event", "events");
    let mut text = format!(
        "Watching repository {name} at {path} ({repository_id}).\n\
         Found {refs} and recorded {events}. Every later ref update sends a webhook."
    );
    if report.resumed {
        text += "\nIt was watched before, and keeps its id and endpoints.";
    }
    if report.hook == HookStatus::NotExecutable {
        text += &format!(
            "\nThe hook will not work because {owner} cannot execute this program, so webhooks may be up to a minute \
             late. Install it where every user can run it (such as /usr/local/bin), then detach and import again."
        );
    }
    if let (Some(path), Some(line)) = (&report.hook_path, &report.hook_line) {
        text += &format!(
            "\nThe repository has its own hook or hooks directory, which was left unchanged. Add this line to {path} \
             (an executable shell script), or webhooks may be up to a minute late:\n{line}"
        );
    }
    text
}
