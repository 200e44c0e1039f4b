//! `surehook endpoint backfill`: delivers past events to an endpoint.

use clap::Args;

use super::CliError;
use super::client::Client;
use super::job::{detached_text, follow};
use super::output::{Out, count, table, trimmed, warn, when};
use super::values::{Since, parse_since};
use crate::app::endpoints::backfill::{BackfillPreview, BackfillRequest};
use crate::app::jobs::DEFAULT_RATE;

/// Options of `endpoint backfill`.
#[derive(Debug, Args)]
pub struct BackfillArgs {
    /// The endpoint's name or id
    name: String,
    /// Include events since this time: an age such as 7d, or a timestamp such as 2026-01-31T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Since,
    /// Count the deliveries without creating them
    #[arg(long)]
    dry_run: bool,
    /// Maximum deliveries to enqueue per second
    #[arg(long, value_name = "N", default_value_t = DEFAULT_RATE, value_parser = clap::value_parser!(i32).range(1..=100_000))]
    rate: i32,
    /// Return immediately and leave the job to the workers
    #[arg(long, conflicts_with = "dry_run")]
    detach: bool,
}

pub(super) async fn run(client: Client<'_>, args: BackfillArgs, out: Out) -> Result<(), CliError> {
    let (name, since) = (&args.name, args.since.into());
    if args.dry_run {
        let preview = client.preview_backfill(name, since).await?;
        preview.warning.as_deref().into_iter().for_each(warn);
        return out.one(&preview, || describe_preview(name, &preview));
    }
    let backfill = client.start_backfill(name, BackfillRequest { since, rate: Some(args.rate) }).await?;
    backfill.warning.as_deref().into_iter().for_each(warn);
    let notice = backfill.paused_notice.as_ref().map(|notice| format!("\n{notice}")).unwrap_or_default();
    if args.detach {
        return out.one(&backfill, || detached_text(&backfill.started) + &notice);
    }
    let job = follow(client, &backfill.started.job, out).await?;
    out.one(&job, || {
        let mut text = format!("{} enqueued for {name}.", count(job.items_done, "delivery was", "deliveries were"));
        if job.items_skipped() > 0 {
            text += &format!("\n{} filtered out.", count(job.items_skipped(), "event was", "events were"));
        }
        text + &notice
    })
}

fn describe_preview(name: &str, preview: &BackfillPreview) -> String {
    if preview.items == 0 {
        return format!("Endpoint {name} has missed nothing since then.");
    }
    let mut table = table(&["EVENT TYPE", "DELIVERIES", "REPOSITORIES", "OLDEST"]);
    for count in &preview.counts {
        table.add_row([
            count.event_type.clone(),
            count.items.to_string(),
            count.aggregates.to_string(),
            when(count.oldest_at, preview.as_of),
        ]);
    }
    let deliveries = count(preview.items, "delivery", "deliveries");
    let mut text = format!("{}\n\nWould enqueue {deliveries} for {name}. Nothing was changed.", trimmed(&table));
    if preview.late > 0 {
        text += &format!("\n{} of them would arrive after a newer event of the same repository.", preview.late);
    }
    text
}
