//! The key figures and charts, for all endpoints or for one.

use jiff::Timestamp;
use maud::{Html, html};
use surehook_app::AppError;
use surehook_app::deliveries::statistics::{self, Bucket, Statistics, StatisticsQuery, StatisticsRange};
use surehook_app::endpoints::EndpointRecord;

use super::ui::chart::{Chart, Series, Shape};
use super::ui::{self, Tone};
use super::{Visit, build_figures};
use crate::dashboard::ui::chart::time_format;
use crate::dashboard::ui::figure;

/// The deliveries that are undelivered now.
pub(super) struct Backlog {
    pub(super) pending: i64,
    pub(super) oldest_pending_at: Option<Timestamp>,
    pub(super) dead_letters: i64,
    /// The dead letters that need no replay.
    pub(super) obsolete_letters: i64,
}

pub(super) fn range_tabs(visit: &Visit) -> Html {
    visit.tabs("range", &[("1h", "1 hour"), ("", "24 hours"), ("7d", "7 days"), ("30d", "30 days")])
}

/// Shows builds, webhooks or both, depending on which there have been. With `only_alerts`, no webhook is meant to be sent.
pub(super) async fn section(
    visit: &Visit,
    endpoint: Option<&EndpointRecord>,
    backlog: Backlog,
    only_alerts: bool,
) -> Result<Html, AppError> {
    let range = visit.params().typed("range")?.unwrap_or_default();
    let query = StatisticsQuery { range, endpoint: endpoint.map(|endpoint| endpoint.endpoint_id.to_string()) };
    let statistics = statistics::show(visit.admin()?, query).await?;

    let Statistics { builds, totals, .. } = &statistics;
    let shows_builds = only_alerts || builds.seen + builds.missed > 0;
    // A webhook is also pending for a moment before it is withheld.
    let has_pending = backlog.pending > 0 && !only_alerts;
    let has_webhooks = has_pending || totals.delivered + totals.failed_attempts + backlog.dead_letters > 0;
    // The figures of all endpoints would then count only the messages about alerts.
    let has_webhooks = has_webhooks && (endpoint.is_some() || !only_alerts);
    Ok(html! {
        @if shows_builds { (build_figures::section(visit, &statistics, endpoint.map(|endpoint| endpoint.name.as_str()))) }
        @if has_webhooks || !shows_builds {
            (webhook_figures(&statistics, &backlog))
            (start_of_records(&statistics))
            (charts(&statistics))
        }
    })
}

/// Releases before 0.10.0 kept the statistics of webhooks for a week, so a month can be incomplete after an upgrade.
fn start_of_records(Statistics { range, buckets, .. }: &Statistics) -> Html {
    let is_recorded = |bucket: &Bucket| bucket.backlog.is_some() || bucket.outcomes.p50_ms.is_some();
    let first = buckets.iter().position(is_recorded).unwrap_or_default();
    html! {
        @if *range == StatisticsRange::Month && first > 0 {
            p.muted { "The figures about webhooks begin on " (ui::local_time(buckets[first].start, "day")) "." }
        }
    }
}

fn webhook_figures(Statistics { totals, .. }: &Statistics, backlog: &Backlog) -> Html {
    let failures =
        html! { (ui::number(totals.failed_attempts)) " failed attempt" @if totals.failed_attempts != 1 { "s" } };
    let oldest = html! {
        @if let Some(at) = backlog.oldest_pending_at { "Oldest queued " (ui::time(at)) } @else { "Nothing is waiting" }
    };
    let to_replay = match backlog.dead_letters - backlog.obsolete_letters {
        0 => "Nothing to replay".to_owned(),
        waiting => format!("{} waiting for a replay", ui::number(waiting)),
    };
    let slowest = totals.p95_ms.map_or("No responses yet".into(), |ms| format!("95% within {}", ui::duration(ms)));
    html! {
        dl.figures {
            (figure("Delivered", ui::number(totals.delivered), failures))
            (figure("Pending", ui::number(backlog.pending), oldest))
            (figure("Dead letters", ui::number(backlog.dead_letters), to_replay))
            (figure("Median response", totals.p50_ms.map_or("–".into(), ui::duration), slowest))
        }
    }
}

fn charts(Statistics { range, buckets, .. }: &Statistics) -> Html {
    let series = |name, tone, value: fn(&Bucket) -> Option<i64>| Series {
        name,
        tone,
        values: buckets.iter().map(value).collect(),
    };
    let backlog = Chart {
        title: "Backlog",
        shape: Shape::Lines,
        starts: &buckets.iter().map(|bucket| bucket.start).collect::<Vec<_>>(),
        time_format: time_format(*range),
        value_format: ui::number,
        series: &[series("Pending deliveries", Tone::Busy, |bucket| bucket.backlog)],
    };
    let outcomes = Chart {
        title: "Outcomes",
        shape: Shape::StackedBars,
        series: &[
            series("Delivered", Tone::Good, |bucket| Some(bucket.outcomes.delivered)),
            // The last attempt of a dead letter is in the next series.
            series("Retried", Tone::Warning, |Bucket { outcomes, .. }| {
                Some((outcomes.failed_attempts - outcomes.dead).max(0))
            }),
            series("Dead letters", Tone::Bad, |bucket| Some(bucket.outcomes.dead)),
        ],
        ..backlog
    };
    let latency = Chart {
        title: "Response time",
        value_format: ui::duration,
        series: &[
            series("95th percentile", Tone::Neutral, |bucket| bucket.outcomes.p95_ms),
            series("Median", Tone::Busy, |bucket| bucket.outcomes.p50_ms),
        ],
        ..backlog
    };
    html! { div.charts { (outcomes) (backlog) (latency) } }
}
