//! The key figures and charts, for all endpoints or for one.

use jiff::Timestamp;
use maud::{Markup, Render, html};
use surehook_app::AppError;
use surehook_app::deliveries::statistics::{self, Bucket, Statistics, StatisticsQuery, StatisticsRange};
use surehook_app::wording::span_words;

use super::Visit;
use super::ui::chart::{Chart, Series, Shape};
use super::ui::{self, Tone};

/// The deliveries that are undelivered now.
pub(super) struct Backlog {
    pub(super) pending: i64,
    pub(super) oldest_pending_at: Option<Timestamp>,
    pub(super) dead_letters: i64,
}

pub(super) fn range_tabs(visit: &Visit) -> Markup {
    visit.tabs("range", &[("1h", "1 hour"), ("", "24 hours"), ("7d", "7 days")])
}

pub(super) async fn section(visit: &Visit, endpoint: Option<String>, backlog: Backlog) -> Result<Markup, AppError> {
    let range = visit.params().typed("range")?.unwrap_or_default();
    let statistics = statistics::show(visit.admin()?, StatisticsQuery { range, endpoint }).await?;
    let Statistics { builds, totals, .. } = &statistics;
    let has_builds = builds.seen + builds.missed > 0;
    let has_webhooks = totals.delivered + totals.failed_attempts + backlog.pending + backlog.dead_letters > 0;
    Ok(html! {
        @if has_builds { (build_figures(&statistics)) }
        @if has_webhooks || !has_builds { (webhook_figures(&statistics, &backlog)) (charts(&statistics)) }
    })
}

fn build_figures(Statistics { builds, build_start, .. }: &Statistics) -> Markup {
    let span = |ms: i64| if ms < 60_000 { ui::duration(ms) } else { span_words(ms.unsigned_abs() / 1000) };
    let latest_start = match build_start.p95_ms {
        Some(ms) => format!("95% within {}", span(ms)),
        None if builds.seen > 0 => "Before surehook saw the push".into(),
        None => "No build has started".into(),
    };
    html! {
        dl.figures data-key="builds" {
            (figure("Builds", &ui::number(builds.seen), "Reported by the CI"))
            (figure("Rescued", &ui::number(builds.rescued), "Started by a resent webhook"))
            (figure("Missed", &ui::number(builds.missed), "Not reported in time"))
            (figure("Push to build start", &build_start.p50_ms.map_or("–".into(), span), latest_start))
        }
    }
}

fn webhook_figures(Statistics { totals, .. }: &Statistics, backlog: &Backlog) -> Markup {
    let failures =
        html! { (ui::number(totals.failed_attempts)) " failed attempt" @if totals.failed_attempts != 1 { "s" } };
    let oldest = html! {
        @if let Some(at) = backlog.oldest_pending_at { "Oldest queued " (ui::time(at)) } @else { "Nothing is waiting" }
    };
    let to_replay = if backlog.dead_letters > 0 { "Waiting for a replay" } else { "Nothing to replay" };
    let slowest = totals.p95_ms.map_or("No responses yet".into(), |ms| format!("95% within {}", ui::duration(ms)));
    html! {
        dl.figures {
            (figure("Delivered", &ui::number(totals.delivered), failures))
            (figure("Pending", &ui::number(backlog.pending), oldest))
            (figure("Dead letters", &ui::number(backlog.dead_letters), to_replay))
            (figure("Median response", &totals.p50_ms.map_or("–".into(), ui::duration), slowest))
        }
    }
}

fn figure(name: &str, value: &str, detail: impl Render) -> Markup {
    html! { div.card { dt { (name) } dd { strong { (value) } small { (detail) } } } }
}

fn charts(Statistics { range, buckets, .. }: &Statistics) -> Markup {
    let series = |name, tone, value: fn(&Bucket) -> Option<i64>| Series {
        name,
        tone,
        values: buckets.iter().map(value).collect(),
    };
    let backlog = Chart {
        title: "Backlog",
        shape: Shape::Lines,
        starts: &buckets.iter().map(|bucket| bucket.start).collect::<Vec<_>>(),
        time_format: if matches!(range, StatisticsRange::Week) { "day" } else { "clock" },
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
