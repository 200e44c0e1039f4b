//! The builds of a period: their totals, a chart, and a table by repository. Each figure links to its list.

use maud::{Html, html};
use surehook_app::deliveries::statistics::{
    BuildCounts, REPOSITORIES_MAX, RepositoryBuilds, Statistics, StatisticsRange,
};
use surehook_app::wording::span_words;

use super::ui::chart::{Chart, Series, Shape};
use super::ui::{self, Tone};
use super::{Visit, links};
use crate::dashboard::ui::chart::time_format;
use crate::dashboard::ui::figure;

/// The rows of the table until the visitor asks for all.
const REPOSITORIES_SHOWN: usize = 10;

/// One figure about builds.
struct Column {
    title: &'static str,
    meaning: &'static str,
    /// The filter of the list that has the same builds.
    state: &'static str,
    value: fn(&BuildCounts) -> i64,
}

const COLUMNS: [Column; 4] = [
    Column { title: "Builds seen", meaning: "Reported by the CI", state: "seen", value: |counts| counts.seen },
    Column { title: "Late", meaning: "After the deadline", state: "late", value: |counts| counts.late },
    Column {
        title: "Never built",
        meaning: "Missing or dismissed",
        state: "never_built",
        value: |counts| counts.never_built,
    },
    Column { title: "Rescued", meaning: "By a resent webhook", state: "rescued", value: |counts| counts.rescued },
];

/// `endpoint` is the name of the endpoint to which the statistics are limited.
pub(super) fn section(visit: &Visit, statistics: &Statistics, endpoint: Option<&str>) -> Html {
    html! {
        (totals(statistics, endpoint))
        @if let Some(at) = statistics.builds_stored_since {
            p.muted data-key="builds-since" {
                "These figures begin on " (ui::local_time(at, "day")) ". "
                "Earlier builds have passed the retention period, or none was expected."
            }
        }
        div.charts data-key="builds-chart" { (chart(statistics)) }
        @if !statistics.builds_by_repository.is_empty() { (table(visit, statistics)) }
    }
}

fn totals(statistics: &Statistics, endpoint: Option<&str>) -> Html {
    let Statistics { range, builds, build_start, builds_by_repository, .. } = statistics;
    let is_listed = builds_by_repository.iter().all(|row| row.endpoint.is_some());
    let filters = [("endpoint", endpoint.unwrap_or_default())];

    let span = |ms: i64| if ms < 60_000 { ui::duration(ms) } else { span_words(ms.unsigned_abs() / 1000) };
    let latest_start = match build_start.p95_ms {
        Some(ms) => format!("95% within {}", span(ms)),
        None if builds.seen > 0 => "Before surehook saw the push".into(),
        None => "No build has started".into(),
    };
    html! {
        dl.figures data-key="builds" {
            @for column in &COLUMNS {
                (figure(column.title, column.render(builds, *range, is_listed.then_some(&filters)), column.meaning))
            }
            (figure("Push to build start", build_start.p50_ms.map_or("–".into(), span), latest_start))
        }
    }
}

fn chart(Statistics { range, build_buckets, .. }: &Statistics) -> Html {
    let series = |name, tone, value: fn(&BuildCounts) -> i64| Series {
        name,
        tone,
        values: build_buckets.iter().map(|bucket| Some(value(&bucket.counts))).collect(),
    };
    html! {
        (Chart {
            title: "Builds over time",
            shape: Shape::StackedBars,
            starts: &Vec::from_iter(build_buckets.iter().map(|bucket| bucket.start)),
            time_format: time_format(*range),
            value_format: ui::number,
            series: &[
                series("On time", Tone::Good, |counts| counts.on_time),
                series("Rescued", Tone::Busy, |counts| counts.rescued),
                series("Late", Tone::Warning, |counts| counts.late),
                series("Never built", Tone::Bad, |counts| counts.never_built),
            ],
        })
    }
}

fn table(visit: &Visit, Statistics { range, builds_by_repository: rows, .. }: &Statistics) -> Html {
    let shown = if visit.params().has("repositories") { rows.len() } else { rows.len().min(REPOSITORIES_SHOWN) };
    let has_several_endpoints = rows.iter().any(|row| row.endpoint != rows[0].endpoint);
    let titles = Vec::from_iter(["Repository"].into_iter().chain(COLUMNS.iter().map(|column| column.title)));
    let body = html! { @for row in &rows[..shown] { (table_row(row, *range, has_several_endpoints)) } };
    html! {
        (ui::card("Builds by repository", ui::table("Builds by repository", &titles, body)))
        @if shown < rows.len() {
            p { a href=(visit.url_with("repositories", "all")) { "Show " (ui::number((rows.len() - shown) as i64)) " more" } }
        } @else if shown == REPOSITORIES_MAX as usize {
            p.muted { "The table has at most " (ui::number(REPOSITORIES_MAX.into())) " rows. The totals include all builds." }
        }
    }
}

fn table_row(row: &RepositoryBuilds, range: StatisticsRange, names_endpoint: bool) -> Html {
    let repository = if row.is_deleted { row.repository_id.to_string() } else { row.repository.clone() };
    let filters = row.endpoint.as_deref().map(|endpoint| [("repository", repository.as_str()), ("endpoint", endpoint)]);
    let filters = filters.as_ref().map(<[(&str, &str); 2]>::as_slice);
    html! {
        tr.counts {
            td {
                bdi { (row.repository) } @if row.is_deleted { span.muted { " (deleted)" } }
                @match &row.endpoint {
                    Some(name) => { @if names_endpoint { small { (name) } } }
                    None => { small { "Its endpoint no longer expects builds" } }
                }
            }
            @for column in &COLUMNS { td { (column.render(&row.counts, range, filters)) } }
        }
    }
}

impl Column {
    /// The figure, linked to its list. Without `filters`, no list has exactly its builds.
    fn render(&self, counts: &BuildCounts, range: StatisticsRange, filters: Option<&[(&str, &str)]>) -> Html {
        let value = (self.value)(counts);
        let Some(filters) = filters.filter(|_| value > 0) else {
            return html! { span.muted[value == 0] { (ui::number(value)) } };
        };
        let selection = [("state", self.state), ("since", range.into())];
        html! { a href=(links::with_query("builds", selection.iter().chain(filters).copied())) { (ui::number(value)) } }
    }
}
