//! `surehook export` and `surehook apply`.

mod interruption;
mod request;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use surehook_app::manifest::{Action, Applied, Exported, Kind, ResourceChange};
use surehook_app::{AppError, ErrorCode};
use surehook_core::manual;

use self::interruption::Interruption;
use crate::cli::arguments::values::read_input;
use crate::cli::client::{Client, with_client};
use crate::cli::commands::set_up::forge::wait_for_fetches;
use crate::cli::globals::Globals;
use crate::cli::output::{CliError, Out, count, warn};
use crate::cli::signals::{INTERRUPTED, Signals};

/// Options of `apply`.
#[derive(Debug, Args)]
#[command(after_help = format!("Examples:\n  surehook apply -f manifest.toml --dry-run\n  \
    surehook apply -f pull-request/manifest.toml --offline\n  \
    surehook apply -f manifest.toml --prune --server https://git.example.com\n\n\
    The whole file is validated before anything changes. For its format, see {} or run surehook export.",
    manual::page("docs/guides/apply.md")))]
pub(crate) struct ApplyArgs {
    /// The TOML manifest, or - for standard input
    #[arg(long, short, value_name = "FILE")]
    file: PathBuf,
    /// Validate the file and print the differences, without changing anything. If the file uses a secret differently than the
    /// last apply, this is like --offline
    #[arg(long)]
    dry_run: bool,
    /// Like --dry-run, but always without reading a secret or contacting a URL of the file
    #[arg(long)]
    offline: bool,
    /// Also remove the endpoints, forges and remotes that the file lacks. Fails if such an endpoint has waiting webhooks or dead letters, or if an endpoint still gets all pushes of such a forge. Repositories are never removed
    #[arg(long)]
    prune: bool,
}

impl ApplyArgs {
    pub(crate) fn is_dry_run(&self) -> bool {
        self.dry_run || self.offline
    }
}

pub(crate) async fn export(globals: &Globals, out: Out) -> Result<(), CliError> {
    let Exported { manifest: text, warnings } =
        with_client(globals, async |client| Ok(client.export_manifest().await?)).await?;
    for warning in &warnings {
        warn(warning);
    }
    let tables: toml::Table = toml::from_str(&text).map_err(|error| {
        CliError::new(format!("The export is not valid TOML: {}.", error.message()), "Please report this.")
    })?;
    out.verbatim(&tables, || text.trim_end().to_owned())
}

pub(crate) async fn apply(globals: &Globals, args: ApplyArgs, out: Out) -> Result<ExitCode, CliError> {
    let signals = Signals::listen()?;
    let interruption = Interruption::default();
    let result = tokio::select! {
        result = apply_and_print(globals, args, out, &interruption) => result,
        () = interruption.until_abandoned(signals, globals.server.is_some()) => return Ok(INTERRUPTED.into()),
    };
    if !interruption.has_occurred() {
        return result.map(|()| ExitCode::SUCCESS);
    }
    if let Err(error) = result {
        _ = error.report();
    }
    Ok(INTERRUPTED.into())
}

async fn apply_and_print(
    globals: &Globals,
    args: ApplyArgs,
    out: Out,
    interruption: &Interruption,
) -> Result<(), CliError> {
    let label = if args.file == Path::new("-") { "standard input".into() } else { args.file.display().to_string() };
    let label_of_input = label.clone();
    let options = globals.clone();
    let request =
        read_input(move || request::read(&args, &options).map_err(|error| in_file(&label_of_input, error))).await?;
    with_client(globals, async |client| {
        let applied = interruption.apply(client, request).await.map_err(|error| in_file(&label, error))?;
        for warning in &applied.warnings {
            warn(warning);
        }
        out.verbatim(&applied, || describe(&applied))?;
        if !applied.dry_run
            && !interruption.has_occurred()
            && let Err(error) = fetch_repositories(client, &applied).await
        {
            warn(&format!("the server will fetch the remaining repositories: {error}"));
        }
        if let Some(error) = applied.error {
            let hint = "The changes that are listed were made. Apply the file again for the rest.";
            let code = match applied.error_line {
                Some(_) => ErrorCode::InvalidManifest,
                None => ErrorCode::Other,
            };
            return Err(in_file(&label, AppError::invalid(error).code(code).hint(hint)));
        }
        Ok(())
    })
    .await
}

/// As in `forge add`, the command ends when every repository has been fetched once. That includes those which an earlier
/// apply left.
async fn fetch_repositories(client: Client<'_>, applied: &Applied) -> Result<(), AppError> {
    for forge in client.list_forges().await? {
        if !applied.is_undeclared(Kind::Forge, &forge.name) {
            wait_for_fetches(client, forge).await?;
        }
    }
    Ok(())
}

/// Reports all problems but the last, which it returns. Each names the file.
fn in_file(label: &str, error: AppError) -> CliError {
    let has_lines = error.code == ErrorCode::InvalidManifest;
    let labelled = |text: &str| if has_lines { format!("{label}, {text}") } else { text.to_owned() };
    let message = error.to_string();
    let mut problems = message.lines();
    let last = problems.next_back().unwrap_or_default();
    for problem in problems {
        _ = CliError::new(labelled(problem), "").report();
    }
    CliError::new(labelled(last), error.hint.unwrap_or_default().to_string())
}

fn describe(applied: &Applied) -> String {
    let total = |action| applied.changes.iter().filter(|change| change.action == action).count();
    let [created, updated, removed] = [Action::Create, Action::Update, Action::Remove].map(total);
    let mut summary = vec![match applied.dry_run {
        _ if applied.changes.is_empty() => "No changes.".to_owned(),
        true => format!("Would create {created}, update {updated} and remove {removed}. Nothing was changed."),
        false => format!("Created {created}, updated {updated} and removed {removed}."),
    }];
    if !applied.kept.is_empty() {
        let secrets = count(applied.kept.len(), "secret whose variable is", "secrets whose variables are");
        summary.push(format!("Kept {secrets} not set."));
    }
    if !applied.undeclared.is_empty() {
        summary.push(format!("Not in the file, and removed only by --prune: {}.", applied.undeclared.join(", ")));
    }
    Vec::from_iter(applied.changes.iter().map(difference).chain([summary.join("\n")])).join("\n\n")
}

fn difference(change: &ResourceChange) -> String {
    let sign = match change.action {
        Action::Create => '+',
        Action::Update => '~',
        Action::Remove => '-',
    };
    let mut lines = vec![format!("{sign} {} {}", change.kind, change.name)];
    for setting in &change.settings {
        let source = setting.reference.as_ref().map(|source| format!("  # {source}")).unwrap_or_default();
        for (sign, value, comment) in [('-', &setting.old, ""), ('+', &setting.new, source.as_str())] {
            let text = value.as_ref().map(|value| format!("{} = {value}{comment}", setting.key)).unwrap_or_default();
            lines.extend(text.lines().map(|line| format!("    {sign} {line}")));
        }
    }
    lines.extend(change.hook_url.as_ref().map(|url| format!("    hook URL: {url}")));
    for (label, secret) in [("hook secret", &change.hook_secret), ("secret", &change.secret)] {
        lines.extend(secret.as_ref().map(|secret| format!("    {label}, shown only once: {secret}")));
    }
    lines.join("\n")
}
