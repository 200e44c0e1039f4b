//! Summarizes the rounds of a scenario as Markdown. The JSON form has the figures of every round.

use std::collections::BTreeMap;

use serde::Serialize;

/// A column of the report.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Metric {
    /// The JSON key, with the unit last.
    pub(crate) name: &'static str,
    /// Which direction is better. `None` if contenders are not compared on it.
    better: Option<&'static str>,
}

pub(crate) const fn more(name: &'static str) -> Metric {
    Metric { name, better: Some("higher") }
}

pub(crate) const fn less(name: &'static str) -> Metric {
    Metric { name, better: Some("lower") }
}

pub(crate) const fn info(name: &'static str) -> Metric {
    Metric { name, better: None }
}

/// The figures of one run, by metric name.
pub(crate) type Figures = BTreeMap<&'static str, f64>;

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) conditions: BTreeMap<&'static str, String>,
    #[serde(skip)]
    pub(crate) metrics: &'static [Metric],
    pub(crate) contenders: Vec<Row>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Row {
    pub(crate) contender: String,
    pub(crate) rounds: Vec<Figures>,
    pub(crate) problems: Vec<String>,
}

impl Report {
    pub(crate) fn markdown(&self) -> String {
        let titles: Vec<String> = self.metrics.iter().map(Metric::title).collect();
        let mut lines =
            vec![format!("| contender | {} |", titles.join(" | ")), format!("|---|{}", "---|".repeat(titles.len()))];
        for row in &self.contenders {
            let cells: Vec<String> = self.metrics.iter().map(|metric| row.cell(metric)).collect();
            lines.push(format!("| {} | {} |", row.contender, cells.join(" | ")));
        }
        lines.push(String::new());
        lines.extend(self.metrics.iter().filter_map(|metric| self.ratios(metric)));
        for row in &self.contenders {
            lines.extend(row.problems.iter().map(|problem| format!("- **{} failed** in {problem}", row.contender)));
        }
        let conditions: Vec<String> = self.conditions.iter().map(|(name, value)| format!("{name}: {value}.")).collect();
        lines.push(format!("- {}", conditions.join(" ")));
        lines.join("\n")
    }

    /// Divides the first contender's median by each other's. A contender with a failed run is not compared.
    fn ratios(&self, metric: &Metric) -> Option<String> {
        let comparable = |row: &Row| median(row.values(metric)).filter(|value| *value > 0.0 && row.problems.is_empty());
        let (first, others) = self.contenders.split_first()?;
        let (better, base) = (metric.better?, comparable(first)?);
        let ratio = |row: &Row| Some(format!("{:.2} × {}", base / comparable(row)?, row.contender));
        let ratios = others.iter().filter_map(ratio).collect::<Vec<_>>().join(", ");
        (!ratios.is_empty())
            .then(|| format!("- {} ({better} is better): {} is {ratios}.", metric.title(), first.contender))
    }
}

impl Metric {
    fn title(&self) -> String {
        let spell = |word: &'static str| match word {
            "cpu" => "CPU",
            "mb" => "MB",
            "postgresql" => "PostgreSQL",
            "us" => "µs",
            word => word,
        };
        self.name.split('_').map(spell).collect::<Vec<_>>().join(" ").replace(" per s", "/s")
    }
}

impl Row {
    fn values(&self, metric: &Metric) -> Vec<f64> {
        self.rounds.iter().filter_map(|round| round.get(metric.name).copied()).collect()
    }

    /// The median, and the range if the rounds differ.
    fn cell(&self, metric: &Metric) -> String {
        let mut values = self.values(metric);
        match [percentile(&mut values, 0.0), percentile(&mut values, 1.0), median(values)]
            .map(|value| value.map(figure))
        {
            [Some(min), Some(max), Some(median)] if min != max => format!("{median} ({min}–{max})"),
            [_, _, median] => median.unwrap_or_else(|| "-".into()),
        }
    }
}

pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        count if count % 2 == 1 => Some(values[middle]),
        _ => Some(f64::midpoint(values[middle - 1], values[middle])),
    }
}

/// Sorts `values`. `share` is between 0 and 1.
pub(crate) fn percentile(values: &mut [f64], share: f64) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    values.get((share * values.len().saturating_sub(1) as f64).round() as usize).copied()
}

/// Rounds the fraction to three digits in all.
fn figure(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 || value.fract() == 0.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_and_percentiles() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(median(Vec::new()), None);
        let mut hundred: Vec<f64> = (0..=100).rev().map(f64::from).collect();
        assert_eq!(percentile(&mut hundred, 0.99), Some(99.0));
    }

    #[test]
    fn a_failed_contender_is_reported_and_not_compared() {
        const METRICS: &[Metric] = &[more("events_per_s")];
        let row = |name: &str, rates: &[f64]| Row {
            contender: name.into(),
            rounds: rates.iter().map(|rate| [("events_per_s", *rate)].into()).collect(),
            problems: Vec::new(),
        };
        let failed = Row { problems: vec!["round 1: lost 3".into()], ..row("c", &[99.0]) };
        let contenders = vec![row("a", &[30.0, 20.0, 15.0]), row("b", &[10.0]), failed];
        let text = Report { conditions: BTreeMap::new(), metrics: METRICS, contenders }.markdown();
        assert!(text.contains("| a | 20 (15–30) |\n| b | 10 |"), "{text}");
        assert!(text.contains("- events/s (higher is better): a is 2.00 × b.\n- **c failed** in round 1"), "{text}");
    }
}
