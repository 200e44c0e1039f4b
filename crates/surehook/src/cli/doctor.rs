//! `surehook doctor`: prints the findings of the installation checks.

use std::process::ExitCode;

use super::connect::connect_existing;
use super::output::Out;
use super::{CliError, Globals};
use crate::app::doctor::{self, Finding, Level};
use crate::app::{App, AppError};

pub(super) async fn run(globals: &Globals, out: Out) -> Result<ExitCode, CliError> {
    let report = match connect_existing(globals).await {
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
    out.one(&report, || report.findings.iter().map(finding_text).collect::<Vec<_>>().join("\n"))?;
    Ok(if report.result == Level::Fail { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn finding_text(Finding { check, result, found, advice }: &Finding) -> String {
    let advice = advice.as_ref().map(|advice| format!("\n      → {}", advice.replace('\n', "\n        ")));
    format!("{result:<4}  {check}: {found}{}", advice.unwrap_or_default())
}
