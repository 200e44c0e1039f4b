//! `surehook endpoint test`: sends one webhook and prints the request and the response.

use clap::Args;
use surehook_outbox::Database;
use surehook_outbox::model::endpoint::EndpointState;
use uuid::Uuid;

use super::find;
use crate::app::probe::{self, Attempt, ProbeError, Subject};
use crate::cli::CliError;
use crate::cli::output::Out;
use crate::cli::values::parse_id;

/// Options of `endpoint test`.
#[derive(Debug, Args)]
pub struct TestArgs {
    /// The endpoint's name or id
    name: String,
    /// Send a ping (the default). Formats without a ping event get a sample push to the branch surehook-test
    #[arg(long, conflicts_with_all = ["latest", "event"])]
    ping: bool,
    /// Send the latest push or other event that passes the endpoint's filters; this can start a build
    #[arg(long, visible_alias = "push", conflicts_with = "event")]
    latest: bool,
    /// Send this event
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    event: Option<Uuid>,
}

pub(super) async fn run(database: &Database, args: TestArgs, out: Out) -> Result<(), CliError> {
    let endpoint = find(database, &args.name).await?;
    let name = &endpoint.name;
    let subject = args.event.map_or(if args.latest { Subject::Latest } else { Subject::Ping }, Subject::Event);
    let report = probe::send(database, &endpoint, subject).await.map_err(|error| not_sent(name, args.event, error))?;
    out.one(&report, || report.attempts.iter().map(transcript).collect::<Vec<_>>().join("\n\n"))?;
    if endpoint.state == EndpointState::Paused {
        eprintln!("warning: endpoint {name} is paused; real deliveries wait for: surehook endpoint resume {name}");
    }
    let Some(failed) = report.attempts.iter().find(|attempt| !attempt.accepted) else { return Ok(()) };
    let advice = match (&failed.response, subject) {
        (None, _) => format!("Check the receiver, and the settings in: surehook endpoint show {name}"),
        (Some(_), Subject::Ping) => {
            "Check the URL, secret and format. Some receivers reject pings: try --latest.".into()
        }
        (Some(_), _) => "Check the URL, secret and format against the response.".into(),
    };
    let reason = failed.error.as_deref().unwrap_or("not accepted");
    Err(CliError::new(format!("The test of endpoint {name} failed: {reason}."), advice))
}

fn transcript(attempt: &Attempt) -> String {
    let mut parts = Vec::new();
    if let Some(request) = &attempt.request {
        parts.push(message('>', &format!("POST {}", request.url), &request.headers, &request.body));
    }
    if let Some(response) = &attempt.response {
        parts.push(message('<', &format!("HTTP {}", response.status_code), &response.headers, &response.body));
        if response.truncated {
            parts.push("[The rest of the response was not read.]".into());
        }
    }
    parts.push(format!("{} after {} ms.", if attempt.accepted { "Accepted" } else { "Failed" }, attempt.duration_ms));
    parts.join("\n\n")
}

fn message(marker: char, first_line: &str, headers: &[(String, String)], body: &str) -> String {
    let mut lines = vec![format!("{marker} {first_line}")];
    lines.extend(headers.iter().map(|(name, value)| format!("{marker} {name}: {value}")));
    if !body.is_empty() {
        lines.push(String::new());
        lines.extend(body.lines().map(str::to_owned));
    }
    lines.join("\n")
}

fn not_sent(name: &str, event: Option<Uuid>, error: ProbeError) -> CliError {
    let problem = match (error, event) {
        (ProbeError::Database(error), _) => return error.into(),
        (ProbeError::NotHttp, _) => {
            let problem = format!("Endpoint {name} is removed or is an in-process subscriber.");
            return CliError::new(problem, "Only HTTP endpoints can be tested.");
        }
        (ProbeError::NoEvent, None) => format!("There is no event for endpoint {name} yet."),
        (ProbeError::NoEvent, Some(id)) => {
            format!("Event {id} does not exist, or endpoint {name} does not subscribe to it.")
        }
        (ProbeError::Filtered(reason), None) => {
            format!("No recent event passes the filters of endpoint {name}. The latest is skipped: {reason}.")
        }
        (ProbeError::Filtered(reason), Some(id)) => format!("Endpoint {name} skips event {id}: {reason}."),
    };
    CliError::new(problem, format!("Push a matching change, or send a ping with: surehook endpoint test {name}"))
}
