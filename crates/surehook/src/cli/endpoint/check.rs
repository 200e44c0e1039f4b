//! Adds the check of an expected status to the output of `endpoint add`, `set` and `test`, and of `forge add`.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde::Serialize;
use surehook_app::AppError;
use surehook_app::builds::{BuildCheck, CheckProgress};

use crate::cli::CliError;
use crate::cli::client::Client;
use crate::cli::output::{Out, cell, properties, warn};

const REDRAW_EVERY: Duration = Duration::from_millis(200);

/// Prints a command's result, and a brief check of `endpoint` if one is given. A failed check is only a warning.
pub(super) async fn print_with_check<T: Serialize>(
    client: Client<'_>,
    endpoint: Option<&str>,
    result: &T,
    text: &str,
    out: Out,
) -> Result<(), CliError> {
    print(endpoint.map(|name| Box::pin(client.check_builds(name))), result, text, out).await
}

/// Like [`print_with_check`], but the check runs to the end.
pub(in crate::cli) async fn print_with_complete_check<T: Serialize>(
    client: Client<'_>,
    endpoint: Option<&str>,
    result: &T,
    text: &str,
    out: Out,
) -> Result<(), CliError> {
    print(endpoint.map(|name| Box::pin(check_with_progress(client, name))), result, text, out).await
}

/// The bar appears only on a terminal. A server reports no progress, so it then remains a spinner.
async fn check_with_progress(client: Client<'_>, name: &str) -> Result<BuildCheck, AppError> {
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

async fn print<T: Serialize>(
    run_check: Option<impl Future<Output = Result<BuildCheck, AppError>>>,
    result: &T,
    text: &str,
    out: Out,
) -> Result<(), CliError> {
    #[derive(Serialize)]
    struct Checked<'a, T> {
        #[serde(flatten)]
        result: &'a T,
        #[serde(skip_serializing_if = "Option::is_none")]
        build_check: Option<&'a BuildCheck>,
    }
    // The text may have a secret that is shown only once, and a person may interrupt the check.
    if !out.is_json() {
        out.verbatim(result, || text.to_owned())?;
    }
    let mut check = None;
    if let Some(run_check) = run_check {
        match run_check.await {
            Ok(found) => check = Some(found),
            Err(error) => warn(&format!("The expected status was not checked: {error}")),
        }
    }
    if out.is_json() || check.is_some() {
        let checked = Checked { result, build_check: check.as_ref() };
        out.verbatim(&checked, || check.as_ref().map(describe).unwrap_or_default())?;
    }
    for warning in check.iter().flat_map(|check| &check.warnings) {
        warn(&warning.to_string());
    }
    Ok(())
}

fn describe(check: &BuildCheck) -> String {
    let mut rows = Vec::new();
    for (label, lines) in check.rows() {
        rows.extend(lines.iter().map(|line| (label, cell(line, 500))));
    }
    format!("\n{}\n\n{}", check.summary(), properties(&rows)).trim_end().to_owned()
}
