//! `surehook tail`: prints delivery attempts as they are recorded.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use surehook_app::deliveries::feed::{Feed, FeedItem, FeedQuery};
use surehook_app::views::mask::Mask;
use surehook_app::wording::short_id;
use surehook_app::{AppError, ErrorKind, PageRequest};
use surehook_core::model::state::DEAD_LETTER;
use surehook_outbox::store::operate::DeliveryStatus;

use crate::cli::client::{Client, with_client};
use crate::cli::globals::Globals;
use crate::cli::output::explain::{LINE_CHARS_MAX, error_cell, source_text};
use crate::cli::output::{CliError, Out, warn};

const PAGE_SIZE: u32 = 1_000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Options of `tail`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    surehook tail\n  \
    surehook tail --repo team/app --server https://git.example.com\n\n\
    Runs until it is interrupted, and catches up after an outage. With --json, each line is one object.")]
pub(crate) struct TailArgs {
    /// Only for this endpoint
    #[arg(long, value_name = "NAME")]
    endpoint: Option<String>,
    /// Only for this repository
    #[arg(long, value_name = "REPO")]
    repo: Option<String>,
}

pub(crate) async fn run(globals: &Globals, args: TailArgs, out: Out) -> Result<ExitCode, CliError> {
    let query = FeedQuery { endpoint: args.endpoint, repository: args.repo };
    with_client(globals, async |client| {
        let mut feed = client.attempts(query.clone(), PageRequest::first(PAGE_SIZE)).await?;
        eprintln!("Waiting for delivery attempts. Press Ctrl-C to stop.");
        loop {
            for item in &feed.items {
                if out.line(item, || describe(item, globals.mask()))?.is_break() {
                    return Ok(ExitCode::SUCCESS);
                }
            }
            if !feed.has_more {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            feed = next_page(client, &query, feed.cursor).await?;
        }
    })
    .await
}

/// Waits out an outage of the server or the database, with one warning.
async fn next_page(client: Client<'_>, query: &FeedQuery, cursor: String) -> Result<Feed, AppError> {
    let page = PageRequest { limit: PAGE_SIZE, cursor: Some(cursor) };
    let mut has_warned = false;
    loop {
        match client.attempts(query.clone(), page.clone()).await {
            Err(error) if error.kind == ErrorKind::Unavailable => {
                if !std::mem::replace(&mut has_warned, true) {
                    warn(&format!("retrying: {error}"));
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn describe(item: &FeedItem, mask: Mask) -> String {
    let attempt = &item.attempt;
    let outcome =
        if attempt.ends == Some(DeliveryStatus::Failed.into()) { DEAD_LETTER } else { attempt.outcome_label() };
    let result = attempt.error.clone().or(attempt.status_code.map(|code| format!("HTTP {code}")));
    let request = match attempt.number() {
        Some(number) => format!("attempt {number}, {} ms", attempt.duration_ms),
        None => "no request".to_owned(),
    };
    format!(
        "{:.0}  {outcome:11}  {}  {} -> {}  {request}  {}",
        item.recorded_at,
        short_id(item.delivery_id),
        source_text(item.aggregate_name.as_ref().unwrap_or(&item.aggregate_id), &item.push),
        item.endpoint_name,
        error_cell(result.as_deref(), mask, LINE_CHARS_MAX),
    )
}
