//! `surehook storage`: lists data directories, and forgets lost machines.

use clap::Subcommand;
use surehook_app::installation::storages::StorageView;
use surehook_app::installation::{self, AcceptedDatabase};
use surehook_app::wording::count;

use crate::cli::client::with_client;
use crate::cli::globals::Globals;
use crate::cli::output::{CliError, Out, Row, tabulate};

/// The subcommands of `storage`.
#[derive(Debug, Subcommand)]
pub(crate) enum StorageCommand {
    /// List the data directories of all servers
    #[command(after_help = "Example:\n  surehook storage list --json")]
    List,
    /// Give up a storage whose disk or machine is lost for good
    #[command(after_help = "Example:\n  surehook storage forget 5f0c2a1e\n\n\
        Its alerts resolve, and its watched repositories are detached. Its hosted repositories keep their \
        names, endpoints and tokens until you run `repo restore` or `repo delete`. No files are erased.")]
    Forget {
        /// Storage id, a unique prefix, or its host
        storage: String,
    },
    /// Continue with a database that went back in time, or start over with a new one
    #[command(after_help = "Example:\n  surehook storage accept-database\n\n\
        Resolves the alert database_rewound, and gives up the repositories that it names.\n\
        If `serve` refuses the database because the data directory belongs to another installation, run this with the \
        same --data and --database-url to start over. No files are erased.")]
    AcceptDatabase,
    /// Resolve the alerts about lost workers that will not return
    #[command(after_help = "Example:\n  surehook storage forget-worker worker-3")]
    ForgetWorker {
        /// The host that the worker_stuck alert names, or the worker's id
        worker: String,
    },
}

pub(crate) async fn run(globals: &Globals, command: StorageCommand, out: Out) -> Result<(), CliError> {
    with_client(globals, async |client| match command {
        StorageCommand::List => {
            let storages = client.list_storages().await?;
            out.list(&storages, "There is no storage yet.", || tabulate(&storages, list_row))
        }
        StorageCommand::Forget { storage } => out.with_warnings(&client.forget_storage(&storage).await?, forgotten),
        StorageCommand::AcceptDatabase => {
            out.with_warnings(&installation::accept_database(client.local()?).await?, accepted)
        }
        StorageCommand::ForgetWorker { worker } => {
            let forgotten = client.forget_workers(&worker).await?;
            out.one(&forgotten, || format!("Forgot {}.", forgotten.workers.join(", ")))
        }
    })
    .await
}

fn list_row(storage: &StorageView) -> Row {
    vec![
        ("ID", storage.storage_id.to_string()),
        ("HOST", storage.node.clone()),
        ("STATUS", storage.status.to_string()),
        ("HOSTED", storage.hosted.to_string()),
        ("FOLLOWED", storage.followed.to_string()),
        ("WATCHED", storage.imported.to_string()),
        ("PATH", storage.root.clone()),
    ]
}

fn accepted(AcceptedDatabase { has_started_over, missing_repositories }: &AcceptedDatabase) -> String {
    if *has_started_over {
        return "The data directory now belongs to this database. Add repositories and endpoints again.".into();
    }
    if missing_repositories.is_empty() {
        return "Accepted the database as it is.".into();
    }
    format!("Accepted the database without these repositories: {}.", missing_repositories.join(", "))
}

fn forgotten(storage: &StorageView) -> String {
    let done = format!("Forgot the storage {} on {}.", storage.root, storage.node);
    if storage.hosted == 0 {
        return done;
    }
    let lost = count(storage.hosted, "hosted repository", "hosted repositories");
    format!("{done}\nIt had {lost}. Restore from a backup with: surehook repo restore --all --from DIR")
}
