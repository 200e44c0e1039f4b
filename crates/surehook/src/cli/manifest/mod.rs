//! `surehook export` and `surehook apply`. The files and variables that a manifest refers to are read here, also with
//! `--server`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use clap::Args;
use surehook_app::manifest::{self, Action, Applied, ApplyManifest, Exported, Kind, ResourceChange, Source};
use surehook_app::{AppError, ErrorCode};
use surehook_core::config::{self, input};

use super::client::{Client, with_client};
use super::forge::wait_for_fetches;
use super::output::{Out, count, warn};
use super::values::read_input;
use super::{CliError, Globals};

/// Options of `apply`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  surehook apply -f manifest.toml --dry-run\n  \
    surehook apply -f manifest.toml --prune --server https://git.example.com\n\n\
    The whole file is validated before anything changes. For its format, see docs/guides/apply.md or run surehook export.")]
pub struct ApplyArgs {
    /// The TOML manifest, or - for standard input
    #[arg(long, short, value_name = "FILE")]
    file: PathBuf,
    /// Validate the file and print the differences, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Also remove the endpoints, forges and remotes that the file lacks. Repositories are never removed
    #[arg(long)]
    prune: bool,
}

pub(super) async fn export(globals: &Globals, out: Out) -> Result<(), CliError> {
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

pub(super) async fn apply(globals: &Globals, args: ApplyArgs, out: Out) -> Result<(), CliError> {
    let label = if args.file == Path::new("-") { "standard input".into() } else { args.file.display().to_string() };
    let label_of_input = label.clone();
    let request = read_input(move || args.into_request().map_err(|error| in_file(&label_of_input, error))).await?;
    with_client(globals, async |client| {
        let applied = client.apply_manifest(request).await.map_err(|error| in_file(&label, error))?;
        for warning in &applied.warnings {
            warn(warning);
        }
        out.verbatim(&applied, || describe(&applied))?;
        if !applied.dry_run
            && let Err(error) = fetch_repositories(client, &applied).await
        {
            warn(&format!("the server will fetch the remaining repositories: {error}"));
        }
        if let Some(error) = applied.error {
            let hint = "The changes that are listed were made. Apply the file again for the rest.";
            let code = match applied.error_line {
                Some(_) => ErrorCode::InvalidManifest,
                None => ErrorCode::of_released_wording(&error),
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

impl ApplyArgs {
    fn into_request(self) -> Result<ApplyManifest, AppError> {
        let is_stdin = self.file == Path::new("-");
        let read = if is_stdin { input::read_standard_input() } else { input::read_text(&self.file) };
        let manifest =
            read.map_err(|error| AppError::invalid(format!("Cannot read {}: {error}.", self.file.display())))?;
        // A pipe has no directory, so its paths are relative to the working directory.
        let is_stored = !is_stdin && self.file.is_file() && !self.file.starts_with("/dev/stdin");
        let directory = self.file.parent().filter(|_| is_stored).unwrap_or(Path::new(""));
        let mut references = BTreeMap::new();
        let mut problems = BTreeMap::new();
        for reference in manifest::references(&manifest)? {
            let value = match &reference.source {
                Source::Env(name) => config::variable(name),
                Source::File(path) => {
                    let line = reference.line;
                    let path = directory.join(path);
                    let problem = |error| format!("line {line}: Cannot read {}: {error}.", path.display());
                    input::read_text(&path).map_err(|error| problems.insert(line, problem(error))).ok()
                }
            };
            references.extend(value.map(|value| (reference.source.id(), value)));
        }
        if !problems.is_empty() {
            return Err(AppError::invalid(Vec::from_iter(problems.into_values()).join("\n"))
                .code(ErrorCode::InvalidManifest)
                .hint("Nothing was changed."));
        }
        Ok(ApplyManifest { manifest, references, dry_run: self.dry_run, prune: self.prune })
    }
}

/// Reports all problems but the last, which it returns. Each names the file.
fn in_file(label: &str, error: AppError) -> CliError {
    let has_lines = error.code == ErrorCode::InvalidManifest;
    let labelled = |text: &str| if has_lines { format!("{label}, {text}") } else { text.to_owned() };
    let message = error.to_string();
    let mut problems = message.lines();
    let last = problems.next_back().unwrap_or_default();
    for problem in problems {
        CliError::new(labelled(problem), "").report();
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
        for (sign, value) in [('-', &setting.old), ('+', &setting.new)] {
            let text = value.as_ref().map(|value| format!("{} = {value}", setting.key)).unwrap_or_default();
            lines.extend(text.lines().map(|line| format!("    {sign} {line}")));
        }
    }
    lines.extend(change.hook_url.as_ref().map(|url| format!("    hook URL: {url}")));
    for (label, secret) in [("hook secret", &change.hook_secret), ("secret", &change.secret)] {
        lines.extend(secret.as_ref().map(|secret| format!("    {label}, shown only once: {secret}")));
    }
    lines.join("\n")
}
