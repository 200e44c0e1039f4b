//! Decides which of a forge's reports become events, in which order, and which refs wait for a report. Pure.
//!
//! A *report* is a signed `push`, `create` or `delete` webhook. The reports that lead from a ref's captured value to
//! its fetched one are sent. A *gap* is a part of that way for which no report arrives in time.
//!
//! A fetch alone would overtake the webhooks that the forge still has queued, and combine quick pushes. A gap is never
//! split, because that would name a value that the ref may never have had.

mod route;
#[cfg(test)]
mod tests;
mod updates;

use std::collections::{BTreeMap, BTreeSet};

use gix::ObjectId;
use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use self::route::Route;
use self::updates::{ClassifiedReports, ReportedUpdate};

type ValuesByRef = BTreeMap<Vec<u8>, ObjectId>;

/// Changes of other refs postpone the start of a wait by at most this many waits.
const SLOW_PUSH_WAITS: i32 = 4;

/// The event of a report. A creation or a deletion can have two reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ReportKind {
    Push,
    Create,
    Delete,
}

/// A report that has no event yet. A value is `None` if the webhook lacks it.
#[derive(Clone, Debug)]
pub struct RefReport {
    /// Increases in the order of arrival.
    pub report_id: i64,
    pub kind: ReportKind,
    pub before: Option<ObjectId>,
    pub after: Option<ObjectId>,
    pub received_at: Timestamp,
    /// The other commits that its body names.
    pub commits: Vec<ObjectId>,
}

/// A fetched value of a ref to which no report has led yet.
#[derive(Clone, Copy, Debug)]
pub struct AwaitedValue {
    pub value: ObjectId,
    pub found_at: Timestamp,
    /// The start of the wait. It is renewed while the forge sends the reports of earlier updates.
    pub awaited_since: Timestamp,
}

/// A recent event of a ref. Further reports of it can still arrive.
#[derive(Clone, Debug)]
pub struct CapturedUpdate {
    pub event_id: Uuid,
    pub before: ObjectId,
    pub after: ObjectId,
    /// It can stand for several updates.
    pub is_gap: bool,
    /// The reports that have arrived.
    pub kinds: Vec<ReportKind>,
}

/// The stored evidence about one ref. Both lists start with the oldest.
#[derive(Clone, Debug, Default)]
pub struct RefEvidence {
    pub reports: Vec<RefReport>,
    pub captured: Vec<CapturedUpdate>,
    pub awaited: Option<AwaitedValue>,
}

/// The objects of a mirror.
pub trait MirrorObjects {
    fn contains(&self, id: ObjectId) -> bool;
    /// The commit of an annotated tag. Any other id is returned as it is.
    fn peel(&self, id: ObjectId) -> ObjectId;
    /// Also true for equal commits.
    fn is_ancestor(&self, ancestor: ObjectId, descendant: ObjectId) -> bool;
}

/// How an update changes its ref, according to its reports.
#[derive(Clone, Copy, Debug)]
pub struct UpdateShape<'a> {
    pub ref_name: &'a [u8],
    pub is_creation: bool,
    pub is_deletion: bool,
}

/// The facts of one poll.
pub struct ReportAudit<'a> {
    /// The captured values.
    pub mirrored: &'a ValuesByRef,
    /// The fetched values.
    pub listed: &'a ValuesByRef,
    pub evidence: &'a BTreeMap<Vec<u8>, RefEvidence>,
    pub objects: &'a dyn MirrorObjects,
    /// The kinds of reports for which an update waits once it has one.
    pub needed_kinds: &'a dyn Fn(UpdateShape<'_>) -> Vec<ReportKind>,
    /// The value of a ref that does not exist.
    pub null: ObjectId,
    /// The start of the fetch. A later report can describe an update that `listed` lacks.
    pub listed_at: Timestamp,
    /// How long a missing report is awaited.
    pub wait: SignedDuration,
}

/// One update to apply to the mirror, and to capture.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplayStep {
    pub ref_name: Vec<u8>,
    pub before: ObjectId,
    pub after: ObjectId,
    /// Empty for a gap.
    pub report_ids: Vec<i64>,
    /// The reports describe the whole update, and the mirror has every commit that they name.
    pub is_verified: bool,
}

/// What a poll does. After the steps, it moves each ref to its `deferred` value, or else to the fetched one.
#[derive(Debug, Default)]
pub struct ReplayPlan {
    pub steps: Vec<ReplayStep>,
    pub deferred: ValuesByRef,
    /// The refs whose awaited value changes. `None` ends the wait.
    pub awaited: BTreeMap<Vec<u8>, Option<ObjectId>>,
    /// The reports of updates that already have an event, each with that event.
    pub late: Vec<(i64, Uuid)>,
    /// The reports that lead nowhere, or repeat another.
    pub discarded: Vec<i64>,
    /// When the first wait ends.
    pub due_at: Option<Timestamp>,
}

impl ReportKind {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl ReportAudit<'_> {
    pub fn plan(&self) -> ReplayPlan {
        let mut plan = ReplayPlan::default();
        let no_evidence = RefEvidence::default();
        let mut routes = Vec::new();
        let names = self.names();
        let last_change_at = names.iter().filter_map(|name| self.unreported_since(name)).max();
        for name in names {
            let evidence = self.evidence.get(name).unwrap_or(&no_evidence);
            let ClassifiedReports { copies, late, updates } = updates::read(self, name, evidence);
            plan.discarded.extend(copies);
            plan.late.extend(late);
            let awaited = evidence.awaited.map(|awaited| self.postponed(awaited, last_change_at));
            routes.push(Route::find(self, name, updates, awaited));
        }
        // Events keep the forge's order, so nothing overtakes a report that is waiting.
        let first_waiting = routes.iter().filter_map(Route::first_waiting_report).min().unwrap_or(i64::MAX);
        let mut steps = Vec::new();
        for route in &routes {
            steps.extend(route.add_to(&mut plan, first_waiting));
        }
        steps.sort_by_key(|(position, _)| *position);
        plan.steps = steps.into_iter().map(|(_, step)| step).collect();
        plan
    }

    /// The refs that have changed, or that have evidence.
    fn names(&self) -> BTreeSet<&[u8]> {
        let all = self.mirrored.keys().chain(self.listed.keys());
        let changed = all.filter(|name| self.mirrored.get(*name) != self.listed.get(*name));
        changed.chain(self.evidence.keys()).map(Vec::as_slice).collect()
    }

    /// When a fetch found the change of a ref that still lacks its report.
    fn unreported_since(&self, name: &[u8]) -> Option<Timestamp> {
        match self.evidence.get(name) {
            Some(RefEvidence { awaited: Some(awaited), .. }) => Some(awaited.found_at),
            Some(evidence) if !evidence.reports.is_empty() => None,
            _ => (self.mirrored_value(name) != self.listed_value(name)).then_some(self.listed_at),
        }
    }

    /// A push of many refs changes them one by one, and the forge reports none before the last has changed.
    fn postponed(&self, awaited: AwaitedValue, last_change_at: Option<Timestamp>) -> AwaitedValue {
        let latest_start = awaited.found_at + self.wait * SLOW_PUSH_WAITS;
        let start = last_change_at.unwrap_or(awaited.found_at).min(latest_start);
        AwaitedValue { awaited_since: awaited.awaited_since.max(start), ..awaited }
    }

    fn mirrored_value(&self, name: &[u8]) -> ObjectId {
        self.mirrored.get(name).copied().unwrap_or(self.null)
    }

    fn listed_value(&self, name: &[u8]) -> ObjectId {
        self.listed.get(name).copied().unwrap_or(self.null)
    }

    /// Whether a ref can be set to this value.
    fn is_available(&self, value: ObjectId) -> bool {
        value.is_null() || self.objects.contains(value)
    }

    /// Gitea can name an annotated tag by its commit.
    fn denotes(&self, reported: ObjectId, value: ObjectId) -> bool {
        reported == value || reported == self.objects.peel(value)
    }

    /// Whether a ref can get from one value to the other by its creation and by fast-forwards.
    fn precedes(&self, earlier: ObjectId, later: ObjectId) -> bool {
        earlier.is_null() || (!later.is_null() && self.objects.is_ancestor(earlier, later))
    }

    /// The end of a wait that started at this time, unless it had ended before the fetch.
    fn end_of_wait(&self, started_at: Timestamp) -> Option<Timestamp> {
        started_at.checked_add(self.wait).ok().filter(|end| *end > self.listed_at)
    }

    /// Whether the fetch has certainly seen the effect of an update.
    fn is_listed(&self, update: &ReportedUpdate) -> bool {
        update.received_at <= self.listed_at
    }
}
