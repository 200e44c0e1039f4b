//! Adds the check of an expected status to the output of `endpoint add`, `set` and `test`.

use serde::Serialize;
use surehook_app::builds::BuildCheck;

use crate::cli::CliError;
use crate::cli::client::Client;
use crate::cli::output::{Out, cell, properties, warn};

/// Prints a command's result, and the check of `endpoint` if one is given. A failed check is only a warning.
pub(super) async fn print_with_check<T: Serialize>(
    client: Client<'_>,
    endpoint: Option<&str>,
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
    if let Some(name) = endpoint {
        match Box::pin(client.check_builds(name)).await {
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
