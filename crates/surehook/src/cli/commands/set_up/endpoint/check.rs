//! Adds the check of an expected status to the output of `endpoint add`, `set` and `test`, and of `forge add`.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use surehook_app::AppError;
use surehook_app::builds::{BuildCheck, CheckProgress};
use surehook_app::wording::shell_quote;

use crate::cli::client::Client;
use crate::cli::output::{CliError, Out, cell, properties, warn};

const REDRAW_EVERY: Duration = Duration::from_millis(200);
const CELL_CHARS_MAX: usize = 500;

/// Prints a command's result, and the outcome of `run_check` if one is given. A failed check is only a warning.
pub(super) async fn print_with_check<T: Serialize>(
    run_check: Option<impl Future<Output = Result<BuildCheck, AppError>>>,
    result: &T,
    text: &str,
    out: Out,
) -> Result<(), CliError> {
    if let Some(Err(error)) = print(run_check, result, text, out).await? {
        warn(&format!("The expected status was not checked: {error}"));
    }
    Ok(())
}

/// Like [`print_with_check`], for a command whose purpose is a complete check. It fails if the check does.
pub(crate) async fn print_with_required_check<T: Serialize>(
    client: Client<'_>,
    endpoint: &str,
    result: &T,
    text: &str,
    out: Out,
) -> Result<(), CliError> {
    let reason = match print(Some(Box::pin(check_with_progress(client, endpoint))), result, text, out).await? {
        Some(Err(error)) => error.to_string(),
        Some(Ok(check)) if check.has_failed => "no repository could be read.".to_owned(),
        Some(Ok(_)) | None => return Ok(()),
    };
    Err(CliError::new(
        format!("The builds were not checked: {reason}"),
        format!("Correct the cause, and run: surehook endpoint test {}", shell_quote(endpoint)),
    ))
}

/// The bar appears only on a terminal. A server reports no progress, so it then remains a spinner.
pub(super) async fn check_with_progress(client: Client<'_>, name: &str) -> Result<BuildCheck, AppError> {
    let bar = ProgressBar::new_spinner().with_message("Checking builds").with_finish(ProgressFinish::AndClear);
    bar.enable_steady_tick(REDRAW_EVERY);
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} repositories: {msg}, {elapsed}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    let show = |CheckProgress { subject, done, total }| {
        bar.set_length(total as u64);
        bar.set_position(done as u64);
        bar.set_message(subject);
        bar.set_style(style.clone());
    };
    client.check_all_builds(name, &show).await
}

/// Returns the outcome of the check, if there is one. An empty `text` lets the report come first.
async fn print<T: Serialize>(
    run_check: Option<impl Future<Output = Result<BuildCheck, AppError>>>,
    result: &T,
    text: &str,
    out: Out,
) -> Result<Option<Result<BuildCheck, AppError>>, CliError> {
    #[derive(Serialize)]
    struct Checked<'a, T> {
        #[serde(flatten)]
        result: &'a T,
        #[serde(skip_serializing_if = "Option::is_none")]
        build_check: Option<&'a BuildCheck>,
    }
    // The text may have a secret that is shown only once, and a person may interrupt the check.
    if !out.is_json() && !text.is_empty() {
        out.verbatim(result, || text.to_owned())?;
    }

    let outcome = match run_check {
        Some(run_check) => Some(run_check.await),
        None => None,
    };

    let check = outcome.as_ref().and_then(|outcome| outcome.as_ref().ok());
    if out.is_json() || check.is_some() {
        let gap = if text.is_empty() { "" } else { "\n" };
        let report = || format!("{gap}{}", check.map(describe).unwrap_or_default());
        out.verbatim(&Checked { result, build_check: check }, report)?;
    }
    for warning in check.iter().flat_map(|check| &check.warnings) {
        warn(&warning.to_string());
    }
    Ok(outcome)
}

fn describe(check: &BuildCheck) -> String {
    let mut rows = Vec::new();
    for (label, lines) in check.rows() {
        for line in lines {
            let link = line.url.map(|url| format!(" {}", cell(&url, CELL_CHARS_MAX))).unwrap_or_default();
            rows.push((label, cell(&line.text, CELL_CHARS_MAX) + &link));
        }
    }
    format!("{}\n\n{}", check.summary(), properties(&rows)).trim_end().to_owned()
}
