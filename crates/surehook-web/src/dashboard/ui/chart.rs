//! Draws time series as SVG. Each bucket is one unit wide, and the plot is 100 units high.

use jiff::Timestamp;
use maud::{Html, Output, ToHtml, html};
use surehook_app::deliveries::statistics::StatisticsRange;

use super::{Tone, local_time, machine_time};

/// Series over the same buckets of time.
#[derive(Clone, Copy)]
pub(crate) struct Chart<'a> {
    pub(crate) title: &'a str,
    pub(crate) shape: Shape,
    pub(crate) starts: &'a [Timestamp],
    /// The format of the time axis; see `local_time`.
    pub(crate) time_format: &'a str,
    pub(crate) value_format: fn(i64) -> String,
    pub(crate) series: &'a [Series],
}

#[derive(Clone, Copy)]
pub(crate) enum Shape {
    StackedBars,
    Lines,
}

pub(crate) struct Series {
    pub(crate) name: &'static str,
    pub(crate) tone: Tone,
    /// One per bucket. `None` leaves a gap.
    pub(crate) values: Vec<Option<i64>>,
}

impl ToHtml for Chart<'_> {
    fn append_html_to(&self, output: &mut Output) {
        let width = self.starts.len();
        let peak = self.peak();
        let format = self.value_format;
        let top = axis_top(peak);
        let description = format!("{}, at most {}. Use the arrow keys to read values.", self.title, format(peak));
        let ticks = [self.starts.first(), self.starts.get(width / 2), self.starts.last()];
        output.push(html! {
            figure.card.chart {
                figcaption {
                    h2 { (self.title) }
                    ul.legend { @for series in self.series { li class=(series.tone) { (series.name) } } }
                }
                div.y-axis aria-hidden="true" { @for value in [top, top / 2, 0] { span { (format(value)) } } }
                svg.plot viewBox={ "0 0 " (width) " 100" } preserveAspectRatio="none"
                    role="img" aria-label=(description) tabindex="0" {
                    path.grid d=(format!("M0 0H{width}M0 50H{width}M0 100H{width}")) {}
                    @for (index, series) in self.series.iter().enumerate() {
                        g class=(series.tone) {
                            @match self.shape {
                                Shape::StackedBars => { path.bar d=(bars(series, &self.series[..index], top)) {} }
                                Shape::Lines => { (line(series, top)) }
                            }
                        }
                    }
                    @for (bucket, start) in self.starts.iter().enumerate() {
                        rect.column x=(bucket) width="1" height="100"
                            data-start=(machine_time(*start)) data-values=(self.readout(bucket)) {}
                    }
                }
                div.x-axis aria-hidden="true" {
                    @for tick in ticks.into_iter().flatten() { (local_time(*tick, self.time_format)) }
                }
            }
        });
    }
}

impl Chart<'_> {
    fn peak(&self) -> i64 {
        let heights = (0..self.starts.len()).filter_map(|bucket| match self.shape {
            Shape::StackedBars => Some(values_at(self.series, bucket).sum()),
            Shape::Lines => values_at(self.series, bucket).max(),
        });
        heights.max().unwrap_or(0)
    }

    fn readout(&self, bucket: usize) -> String {
        let line = |series: &Series| {
            format!("{}: {}", series.name, series.values[bucket].map_or("no data".into(), self.value_format))
        };
        self.series.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

fn values_at(series: &[Series], bucket: usize) -> impl Iterator<Item = i64> {
    series.iter().filter_map(move |series| series.values[bucket])
}

/// The smallest round number that covers `peak`, and whose half is round too.
fn axis_top(peak: i64) -> i64 {
    let magnitude = 10_i64.pow((peak - 1).max(1).ilog10());
    [2, 4, 6, 8, 10].into_iter().map(|step| magnitude.saturating_mul(step)).find(|top| *top >= peak).unwrap_or(peak)
}

fn y(value: i64, top: i64) -> f64 {
    100.0 - 100.0 * value as f64 / top as f64
}

fn bars(series: &Series, below: &[Series], top: i64) -> String {
    let bar = |(bucket, value): (usize, &Option<i64>)| {
        let base = values_at(below, bucket).sum();
        let value = value.filter(|value| *value > 0)?;
        // A single failure stays visible among thousands of successes.
        let end = y(base + value, top).min(y(base, top) - 1.0);
        Some(format!("M{bucket}.15 {:.1}h.7V{end:.1}h-.7Z", y(base, top)))
    };
    series.values.iter().enumerate().filter_map(bar).collect()
}

fn line(series: &Series, top: i64) -> Html {
    let points: Vec<_> =
        series.values.iter().enumerate().filter_map(|(bucket, value)| Some((bucket, y((*value)?, top)))).collect();
    html! {
        @for run in points.chunk_by(|left, right| left.0 + 1 == right.0) {
            @let outline = run.iter().map(|(bucket, y)| format!("{bucket}.5 {y:.1}")).collect::<Vec<_>>().join("L");
            @if run.len() == 1 {
                path.dot d={ "M" (outline) "h0" } {}
            } @else {
                path.area d={ "M" (run[0].0) ".5 100L" (outline) "V100Z" } {}
                path.line d={ "M" (outline) } {}
            }
        }
    }
}

/// The format of a chart's time axis.
pub(in crate::dashboard) fn time_format(range: StatisticsRange) -> &'static str {
    match range {
        StatisticsRange::Hour | StatisticsRange::Day => "clock",
        StatisticsRange::Week | StatisticsRange::Month => "day",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn series(values: &[Option<i64>]) -> Series {
        Series { name: "", tone: Tone::Good, values: values.into() }
    }

    #[test]
    fn the_axis_ends_at_a_round_number() {
        assert_eq!([0, 1, 3, 10, 11, 100, 4_001].map(axis_top), [2, 2, 4, 10, 20, 100, 6_000]);
    }

    #[test]
    fn bars_are_stacked_and_lines_have_gaps() {
        assert_eq!(bars(&series(&[Some(0), Some(2)]), &[series(&[None, Some(5)])], 10), "M1.15 50.0h.7V30.0h-.7Z");
        let drawn = line(&series(&[Some(0), Some(5), None, Some(10)]), 10).into_string();
        assert!(drawn.contains(r#"d="M0.5 100.0L1.5 50.0""#) && drawn.contains(r#"d="M3.5 0.0h0""#), "{drawn}");
    }
}
