//! `surehook doctor`: prints the findings of the installation checks.

use std::cmp::Reverse;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::time::Duration;

use parking_lot::Mutex;
use surehook_app::alerts::doctor::{self, DoctorReport, Finding, Level};
use surehook_app::{App, AppError};
use surehook_core::config::timings::Timings;
use surehook_store::postgres::Role;
use tokio::runtime::Handle;

use crate::cli::client::connect::{connect_existing, connect_unmigrated, data_dir};
use crate::cli::client::with_client;
use crate::cli::globals::{Globals, Selection};
use crate::cli::output::{CliError, Out};

const CONFIGURATION: &str = "configuration";
/// The command gets this much longer than its checks, which covers connecting, and calls that block the thread.
const BEYOND_CHECKS: Duration = Duration::from_secs(3);
/// The further time for finding the cause, or for closing the connection.
const GRACE: Duration = Duration::from_secs(2);

/// The result of the report, once one has been printed.
type Printed = Arc<Mutex<Option<Level>>>;

pub(crate) async fn run(globals: &Globals, out: Out) -> Result<ExitCode, CliError> {
    let printed = Printed::default();
    let _alarm = start_alarm(globals.clone(), out, Arc::clone(&printed));
    let print_once = |report: &DoctorReport| {
        let mut printed = printed.lock();
        *printed = Some(report.result);
        print(report, out)
    };
    if globals.server.is_some() {
        return print_once(&with_client(globals, async |client| Ok(client.doctor().await?)).await?);
    }
    let (mut report, connected) = match connect_existing(globals).await {
        Ok(connected) => {
            let mut app =
                App::new(connected.database.clone()).with_alerts_config(&globals.configuration.settings.alerts);
            // A data directory and a database can be mismatched only if both were given.
            if let (Some(data), Some(_)) = (&globals.data, &globals.database_url) {
                app = app.with_data_directory(data.clone());
            }
            (doctor::check(&app).await, Some(connected))
        }
        Err(error) => (doctor::without_database(AppError::unavailable(error.problem).hint(error.advice)).await, None),
    };
    let file = &globals.configuration.file;
    if !matches!(file, Selection::None) {
        report.findings.insert(0, Finding::new(CONFIGURATION, Level::Ok, file.to_string(), None));
    }
    if let Some(path) = globals.configuration.unused_key() {
        let found = format!("the master key {path} is not in use");
        let advice = format!(
            "To encrypt secrets, set master_key_file = \"{path}\" for every server and worker. Otherwise move the file."
        );
        report.findings.push(Finding::new("secrets", Level::Warn, found, Some(advice)));
        report.result = report.result.max(Level::Warn);
    }
    let result = print_once(&report);
    if let Some(connected) = connected {
        connected.close().await;
    }
    result
}

fn time_limit() -> Duration {
    Timings::get().doctor_deadline + BEYOND_CHECKS
}

/// Ends the process at the deadline, unless the result is dropped first. It is a thread, because a hung disk can block
/// the runtime.
fn start_alarm(globals: Globals, out: Out, printed: Printed) -> mpsc::SyncSender<()> {
    let (cancel, cancelled) = mpsc::sync_channel(1);
    let runtime = Handle::current();
    let alarm = move || {
        if cancelled.recv_timeout(time_limit()) != Err(RecvTimeoutError::Timeout) {
            return;
        }
        let late = late_finding(&globals);
        let (found, blockers) = mpsc::sync_channel(1);
        if printed.lock().is_none() && globals.server.is_none() {
            let found = found.clone();
            runtime.spawn(async move { found.send(find_blockers(&globals).await).is_ok() });
        }
        let mut findings = blockers.recv_timeout(GRACE).unwrap_or_default();
        if cancelled.try_recv() == Err(TryRecvError::Disconnected) {
            return;
        }
        let printed = printed.lock();
        if printed.is_none() {
            findings.insert(0, late);
            // The exit code still reports the failure.
            let _ = print(&DoctorReport::of(findings), out);
        }
        std::process::exit(i32::from(printed.is_none_or(|result| result == Level::Fail)));
    };
    if let Err(error) = std::thread::Builder::new().name("deadline".into()).spawn(alarm) {
        tracing::warn!(%error, "cannot limit the time of the checks");
    }
    cancel
}

fn late_finding(globals: &Globals) -> Finding {
    let (check, subject) = match (&globals.server, &globals.database_url) {
        (Some(_), _) => ("server", "the server".to_owned()),
        (None, Some(_)) => ("database", "the database".to_owned()),
        (None, None) => ("database", format!("the database in {}", data_dir(globals).display())),
    };
    let found = format!("{subject} has not responded within {} s", time_limit().as_secs());
    Finding::new(check, Level::Fail, found, Some("Check its machine, disk and log.".into()))
}

async fn find_blockers(globals: &Globals) -> Vec<Finding> {
    match Box::pin(connect_unmigrated(globals, Role::Surehook)).await {
        Ok(connected) => doctor::blockers(&App::new(connected.database.clone())).await,
        Err(_) => Vec::new(),
    }
}

/// Runs no other check, because the installation is unknown.
pub(crate) fn report_configuration_error(error: CliError, out: Out) -> Result<ExitCode, CliError> {
    let finding = Finding::new(CONFIGURATION, Level::Fail, error.problem, Some(error.advice));
    print(&DoctorReport::of(vec![finding]), out)
}

fn print(report: &DoctorReport, out: Out) -> Result<ExitCode, CliError> {
    let mut findings = Vec::from_iter(&report.findings);
    findings.sort_by_key(|finding| Reverse(finding.result));
    out.one(report, || Vec::from_iter(findings.into_iter().map(finding_text)).join("\n"))?;
    Ok(if report.result == Level::Fail { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn finding_text(finding: &Finding) -> String {
    let Finding { check, result, found, advice, .. } = finding;
    let title = finding.title().map(|title| format!("{title}\n      ")).unwrap_or_default();
    let advice = advice.as_ref().map(|advice| format!("\n      → {}", advice.replace('\n', "\n        ")));
    // JSON calls watched repositories `imported`, as docs/reference/concepts.md says.
    let check = if check == "imported" { "watch" } else { check.as_str() };
    format!("{result:<4}  {title}{check}: {found}{}", advice.unwrap_or_default())
}
