//! `surehook doctor`: prints the findings of the installation checks.

use std::process::ExitCode;

use surehook_app::doctor::{self, DoctorReport, Finding, Level};
use surehook_app::{App, AppError};

use super::client::with_client;
use super::config::Selection;
use super::connect::connect_existing;
use super::output::Out;
use super::{CliError, Globals};

const CONFIGURATION: &str = "configuration";

pub(super) async fn run(globals: &Globals, out: Out) -> Result<ExitCode, CliError> {
    if globals.server.is_some() {
        return print(&with_client(globals, async |client| Ok(client.doctor().await?)).await?, out);
    }
    let mut report = match connect_existing(globals).await {
        Ok(connected) => {
            let mut app = App::new(connected.database.clone());
            // A data directory and a database can be mismatched only if both were given.
            if let (Some(data), Some(_)) = (&globals.data, &globals.database_url) {
                app = app.with_data_directory(data.clone());
            }
            let report = doctor::check(&app).await;
            connected.close().await;
            report
        }
        Err(error) => doctor::without_database(AppError::unavailable(error.problem).hint(error.advice)).await,
    };
    let file = &globals.configuration.file;
    if !matches!(file, Selection::None) {
        report.findings.insert(0, Finding::new(CONFIGURATION, Level::Ok, file.to_string(), None));
    }
    print(&report, out)
}

/// Runs no other check, because the installation is unknown.
pub(super) fn report_configuration_error(error: CliError, out: Out) -> Result<ExitCode, CliError> {
    let finding = Finding::new(CONFIGURATION, Level::Fail, error.problem, Some(error.advice));
    print(&DoctorReport::of(vec![finding]), out)
}

fn print(report: &DoctorReport, out: Out) -> Result<ExitCode, CliError> {
    out.one(report, || report.findings.iter().map(finding_text).collect::<Vec<_>>().join("\n"))?;
    Ok(if report.result == Level::Fail { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn finding_text(Finding { check, result, found, advice, .. }: &Finding) -> String {
    let advice = advice.as_ref().map(|advice| format!("\n      → {}", advice.replace('\n', "\n        ")));
    format!("{result:<4}  {check}: {found}{}", advice.unwrap_or_default())
}
