//! Waits for the results of the demo's pushes, and prints them as the dashboard lists them.

use std::time::{Duration, Instant};

use surehook_app::alerts::{self, AlertQuery};
use surehook_app::pushes::events::{EventQuery, EventView};
use surehook_app::pushes::list;
use surehook_app::pushes::progress::PushResult;
use surehook_app::wording::split_lead;
use surehook_app::{App, PageRequest};
use uuid::Uuid;

use super::timeline::POLL_INTERVAL;
use crate::cli::output::{CliError, table, trimmed};

const INTENDED: [PushResult; 3] = [PushResult::Passed, PushResult::Failed, PushResult::Missing];

/// Returns false if the intended results, or the alert about the endpoint `silent`, did not appear in time.
pub(super) async fn show(app: &App, repository: &str, silent: Uuid, within: Duration) -> Result<bool, CliError> {
    let begun = Instant::now();
    let query = EventQuery { repository: Some(repository.to_owned()), ..EventQuery::default() };
    loop {
        let open = alerts::list(app, AlertQuery::default(), PageRequest::first(1_000)).await?.items;
        let alert = open.into_iter().find(|alert| alert.subject == silent.to_string());
        let pushes = list::list(app, query.clone(), PageRequest::first(10)).await?.items;
        let results = Vec::from_iter(pushes.iter().filter_map(|push| push.outcome.as_ref()?.result.known()));
        let is_complete = alert.is_some() && INTENDED.iter().all(|result| results.contains(result));
        if is_complete || begun.elapsed() > within {
            print_list(&pushes);
            if let Some(alert) = alert {
                println!("\n  Alert: {}", split_lead(&alert.details).0);
            }
            return Ok(is_complete);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn print_list(pushes: &[EventView]) {
    let mut list = table(&["RESULT", "BRANCH", "PUSH", "ENDPOINT"]);
    for push in pushes {
        if let (Some(change), Some(outcome)) = (&push.change, &push.outcome) {
            let endpoint = outcome.endpoint.clone().unwrap_or_default();
            list.add_row([outcome.to_string(), change.short_ref(), change.title.clone(), endpoint]);
        }
    }
    for line in trimmed(&list).lines() {
        println!("  {line}");
    }
}
