//! `surehook key`: manages the master key that encrypts stored secrets.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use clap::Subcommand;
use secrecy::ExposeSecret as _;
use serde_json::json;
use surehook_app::App;
use surehook_app::installation::encryption::{self, EncryptionStatus, KeyChange};
use surehook_git::owner::Owner;
use surehook_runtime::MasterKeys;
use surehook_store::postgres::data_directory;

use crate::cli::client::connect::{connect_existing, data_dir};
use crate::cli::globals::Globals;
use crate::cli::output::{CliError, Out};

/// The master key.
#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Write a new random key to a private file; root gives it to the data directory's owner
    #[command(after_help = "Example:\n  surehook key generate /etc/surehook/master.key")]
    Generate {
        /// The key file; an existing one is never overwritten
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Append to an existing key file, for a rotation
        #[arg(long)]
        add: bool,
    },
    /// Show the key in use, and check that it decrypts the secrets
    #[command(after_help = "Example:\n  surehook key status --json")]
    Status,
    /// Encrypt the secrets now; a server or worker does this when it starts with a key
    #[command(after_help = "Example:\n  surehook key encrypt --master-key-file /etc/surehook/master.key\n\n\
        Servers and workers that were started without a key file stop delivering.")]
    Encrypt,
    /// Encrypt the secrets again, with the last key in the key file
    #[command(
        after_help = "Example:\n  surehook key generate --add /etc/surehook/master.key\n  surehook key rotate\n\n\
        Copy the key file to every server and worker before you rotate. They need no restart."
    )]
    Rotate,
    /// Store the secrets unencrypted again
    #[command(after_help = "Example:\n  surehook key decrypt")]
    Decrypt,
    /// Recover from a lost key by discarding the secrets that cannot be decrypted
    #[command(after_help = "Example:\n  surehook key reset --discard-secrets\n\n\
        Affected endpoints are paused and keep their deliveries. Enter their URLs, headers and secrets again.\n\
        The last key in the key file, if there is one, is used from then on.")]
    Reset {
        /// Confirm the loss, which cannot be undone
        #[arg(long, required = true)]
        discard_secrets: bool,
    },
}

pub(crate) async fn run(globals: &Globals, command: KeyCommand, out: Out) -> Result<(), CliError> {
    let change = match command {
        KeyCommand::Generate { file, add } => return generate(globals, &file, add, out),
        KeyCommand::Status => None,
        KeyCommand::Encrypt => Some(KeyChange::Encrypt),
        KeyCommand::Rotate => Some(KeyChange::Rotate),
        KeyCommand::Decrypt => Some(KeyChange::Decrypt),
        KeyCommand::Reset { .. } => Some(KeyChange::Reset),
    };
    let connected = connect_existing(globals).await?;
    let app = App::new(connected.database.clone());
    let status = match change {
        Some(change) => encryption::change(&app, change).await,
        None => encryption::status(&app).await,
    };
    connected.close().await;
    out.with_warnings(&status?, status_text)
}

fn status_text(status: &EncryptionStatus) -> String {
    let summary = format!("Secrets are {}.", status.summary());
    match status.available_key_ids.as_slice() {
        [] | [_] => summary,
        ids => {
            format!("{summary}\nKeys in the key file: {}. Older backups need the key of their time.", ids.join(", "))
        }
    }
}

fn generate(globals: &Globals, file: &Path, add: bool, out: Out) -> Result<(), CliError> {
    let owner = data_directory::account_of(&data_dir(globals)).filter(|_| !add);
    let key_id = write_key(file, add, owner).map_err(|error| {
        let advice = match error.kind() {
            io::ErrorKind::AlreadyExists => "To add a key for a rotation, pass --add.",
            _ => "Check the path and its permissions.",
        };
        CliError::new(format!("Cannot write a key to {}: {error}.", file.display()), advice)
    })?;
    let next = if add {
        "Copy the file to every server and worker, then run: surehook key rotate"
    } else if file.ends_with(crate::cli::globals::DEFAULT_KEY) {
        "A configuration file in the same directory uses it, unless it sets master_key_file."
    } else {
        "Set master_key_file or SUREHOOK_MASTER_KEY_FILE to this file for every server, worker and command."
    };
    out.one(&json!({ "key_id": key_id }), || {
        let account = owner.map(|owner| format!(" for the account {}", owner.name())).unwrap_or_default();
        format!("Wrote key {key_id} to {}{account}. Keep a copy: backups do not include it.\n{next}", file.display())
    })
}

/// Returns the key's id once it is durable. Appending keeps the file's owner, and cannot damage the keys in use.
fn write_key(path: &Path, add: bool, owner: Option<Owner>) -> io::Result<String> {
    if add {
        MasterKeys::read(path)?;
    }
    let (id, key) = MasterKeys::generate()?;
    let separator = if add && !std::fs::read(path)?.ends_with(b"\n") { "\n" } else { "" };
    let mut file = OpenOptions::new().append(true).create_new(!add).mode(0o600).open(path)?;
    if let Some(Owner { user, group }) = owner {
        fchown(&file, Some(user), Some(group))?;
    }
    file.write_all(format!("{separator}{}\n", key.expose_secret()).as_bytes())?;
    file.sync_all()?;
    if let Some(directory) = path.canonicalize()?.parent() {
        std::fs::File::open(directory)?.sync_all()?;
    }
    Ok(id)
}
