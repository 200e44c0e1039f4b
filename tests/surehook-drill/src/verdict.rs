//! The findings of an audit.

use serde::Serialize;

/// Examples that are kept of each kind of finding.
const EXAMPLES_MAX: usize = 20;

/// The counts of the table, and some findings in words.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Verdict {
    /// Ref updates confirmed by clients or reflogs.
    pub transitions: usize,
    /// Recorded events.
    pub events: usize,
    /// Updates without an event, and events that neither arrived nor are pending.
    pub lost: usize,
    /// Events without an update, and arrivals or builds without a delivery.
    pub invented: usize,
    /// Events or first arrivals in the wrong order.
    pub out_of_order: usize,
    /// Arrivals whose bytes are not those of the event.
    pub changed: usize,
    /// Deliveries that arrived and were built.
    pub delivered: usize,
    /// Builds beyond the first of one event.
    pub built_twice: usize,
    /// Builds whose commit was not in the repository yet.
    pub built_early: usize,
    /// Unfinished deliveries and builds.
    pub pending: usize,
    /// Dead letters that nobody has replayed.
    pub dead: usize,
    /// Dead letters that were replayed.
    pub replayed: usize,
    /// Events that reached the forge-format endpoint.
    pub forge_delivered: usize,
    /// Events that the forge-format endpoint must not receive.
    pub forge_filtered: usize,
    /// Deliveries that the gateway acknowledged and dropped.
    pub dropped: usize,
    /// Pushes whose build surehook reports as missing.
    pub reported: usize,
    /// Drops that may or may not be covered, depending on the time of a status.
    pub undecided: usize,
    /// Drops that no build covers and that surehook does not report.
    pub unreported: usize,
    /// Other pushes that surehook reports.
    pub false_alarms: usize,
    /// The first findings of each kind, for a person.
    pub examples: Vec<String>,
}

/// The kinds of findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// See [`Verdict::lost`].
    Lost,
    /// See [`Verdict::invented`].
    Invented,
    /// See [`Verdict::out_of_order`].
    OutOfOrder,
    /// See [`Verdict::changed`].
    Changed,
    /// See [`Verdict::built_twice`].
    BuiltTwice,
    /// See [`Verdict::built_early`].
    BuiltEarly,
    /// See [`Verdict::pending`].
    Pending,
    /// See [`Verdict::dead`].
    Dead,
    /// See [`Verdict::unreported`].
    Unreported,
    /// See [`Verdict::false_alarms`].
    FalseAlarm,
}

impl Verdict {
    /// Whether all checks pass. Dead letters do not count, because they raise an alert and can be replayed.
    pub fn is_clean(&self) -> bool {
        self.wrong().iter().all(|(_, count)| *count == 0)
    }

    /// The counts that must be zero, with their labels.
    pub fn wrong(&self) -> [(&'static str, usize); 9] {
        [
            ("lost", self.lost),
            ("invented", self.invented),
            ("out of order", self.out_of_order),
            ("changed bodies", self.changed),
            ("built twice", self.built_twice),
            ("built early", self.built_early),
            ("still pending", self.pending),
            ("unreported drops", self.unreported),
            ("false alarms", self.false_alarms),
        ]
    }

    /// Counts `count` findings of a kind.
    pub fn find(&mut self, kind: Kind, count: usize, words: impl FnOnce() -> String) {
        if count == 0 {
            return;
        }
        let (name, counter) = match kind {
            Kind::Lost => ("lost", &mut self.lost),
            Kind::Invented => ("invented", &mut self.invented),
            Kind::OutOfOrder => ("out of order", &mut self.out_of_order),
            Kind::Changed => ("changed", &mut self.changed),
            Kind::BuiltTwice => ("built twice", &mut self.built_twice),
            Kind::BuiltEarly => ("built early", &mut self.built_early),
            Kind::Pending => ("pending", &mut self.pending),
            Kind::Dead => ("dead", &mut self.dead),
            Kind::Unreported => ("unreported", &mut self.unreported),
            Kind::FalseAlarm => ("false alarm", &mut self.false_alarms),
        };
        *counter += count;
        if self.examples.iter().filter(|example| example.starts_with(name)).count() < EXAMPLES_MAX {
            self.examples.push(format!("{name}: {}", words()));
        }
    }
}
