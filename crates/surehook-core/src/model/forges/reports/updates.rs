//! Combines the reports of one ref into updates, and recognizes those that may already have an event.

use gix::ObjectId;
use jiff::Timestamp;
use uuid::Uuid;

use super::{CapturedUpdate, RefEvidence, RefReport, ReportAudit, ReportKind, UpdateShape};

/// One update, as its reports describe it.
pub(super) struct ReportedUpdate {
    /// In the order of arrival. Never empty.
    pub(super) report_ids: Vec<i64>,
    /// `None` if it can follow any value.
    pub(super) before: Option<ObjectId>,
    /// `None` if no report names it, or the mirror lacks it.
    pub(super) after: Option<ObjectId>,
    pub(super) received_at: Timestamp,
    pub(super) novelty: Novelty,
    /// No further report of it is needed.
    pub(super) is_complete: bool,
    pub(super) is_verified: bool,
}

/// Whether an update can be one that was already sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Novelty {
    New,
    /// The ref recently had an equal update, or has left its old value. It is sent only if a later report leads to a fetched value.
    Recurring,
    /// It looks late or repeated. It is sent only if reports cannot lead all the way without it.
    Doubtful,
}

/// The reports of a ref, by what they add to its events.
pub(super) struct ClassifiedReports {
    /// The ids of those that only repeat another, as when the forge has two webhooks for the repository.
    pub(super) copies: Vec<i64>,
    /// Those that belong to the ref's last event, each with that event.
    pub(super) late: Vec<(i64, Uuid)>,
    /// The updates that the others describe.
    pub(super) updates: Vec<ReportedUpdate>,
}

pub(super) fn read(audit: &ReportAudit<'_>, name: &[u8], evidence: &RefEvidence) -> ClassifiedReports {
    let mut captured = evidence.captured.clone();
    let last = captured.last_mut().filter(|last| last.after == audit.mirrored_value(name));
    let mut originals = Vec::new();
    let mut copies = Vec::new();
    for report in &evidence.reports {
        if is_copy(audit, name, report, &originals, last.as_deref()) {
            copies.push(report.report_id);
        } else {
            originals.push(report);
        }
    }
    let mut late = Vec::new();
    if let Some(last) = last {
        for report in &originals {
            if !is_missing_from(audit, report, last) {
                break;
            }
            last.kinds.push(report.kind);
            late.push((report.report_id, last.event_id));
        }
    }
    let mut updates = Vec::new();
    let mut previous_after = Some(audit.mirrored_value(name));
    for reports in pair(audit, &originals[late.len()..]) {
        let mut update = describe(audit, name, &reports);
        let is_repeated = update.after.is_some() && update.after == previous_after;
        update.novelty = if is_repeated { Novelty::Doubtful } else { novelty(audit, &update, &reports, &captured) };
        previous_after = update.after;
        updates.push(update);
    }
    let fetched = audit.listed_value(name);
    if let Some(awaited) = evidence.awaited.filter(|awaited| awaited.value != fetched) {
        resolve_tag(audit, awaited.value, updates.iter_mut().collect());
    }
    resolve_tag(audit, fetched, updates.iter_mut().rev().collect());
    ClassifiedReports { copies, late, updates }
}

/// Whether a report repeats an `earlier` one, or one of the `last` event, and none in between has named another value.
fn is_copy(
    audit: &ReportAudit<'_>,
    name: &[u8],
    report: &RefReport,
    earlier: &[&RefReport],
    last: Option<&CapturedUpdate>,
) -> bool {
    let Some(after) = report.after else { return false };
    for other in earlier.iter().rev() {
        if other.after != report.after {
            return false;
        }
        if other.kind == report.kind && other.before == report.before {
            return true;
        }
    }
    let Some(last) = last else { return false };
    let has_old_value = report.before.is_none_or(|before| {
        audit.denotes(before, last.before) || (before.is_null() && name.starts_with(b"refs/tags/"))
    });
    // A report that names the commit of an annotated tag can also be that of a lightweight tag that replaces it.
    let may_replace_tag = report.received_at > audit.listed_at || audit.listed_value(name) != last.after;
    let has_new_value = after == last.after || (audit.denotes(after, last.after) && !may_replace_tag);
    has_old_value && has_new_value && last.kinds.contains(&report.kind)
}

/// Whether a report fits an event that has none of its kind.
fn is_missing_from(audit: &ReportAudit<'_>, report: &RefReport, captured: &CapturedUpdate) -> bool {
    let fits = match report.after {
        Some(after) => audit.denotes(after, captured.after),
        None => captured.before.is_null(),
    };
    fits && !captured.kinds.contains(&report.kind)
}

/// Joins each `create` or `delete` with its `push`.
fn pair<'r>(audit: &ReportAudit<'_>, reports: &[&'r RefReport]) -> Vec<Vec<&'r RefReport>> {
    let belongs_to = |other: &RefReport, push: &RefReport| {
        let Some(after) = push.after.filter(|_| push.kind == ReportKind::Push) else { return false };
        match other.kind {
            ReportKind::Push => false,
            ReportKind::Delete => after.is_null(),
            ReportKind::Create => {
                let is_same_commit = |value| audit.objects.peel(value) == audit.objects.peel(after);
                push.before.is_some_and(|before| before.is_null()) && other.after.is_none_or(is_same_commit)
            }
        }
    };
    let mut pairs: Vec<Vec<&RefReport>> = Vec::new();
    for &report in reports {
        let is_partner = |first: &RefReport| belongs_to(report, first) || belongs_to(first, report);
        match pairs.iter_mut().rfind(|pair| pair.len() == 1 && is_partner(pair[0])) {
            Some(pair) => pair.push(report),
            None => pairs.push(vec![report]),
        }
    }
    pairs
}

fn describe(audit: &ReportAudit<'_>, name: &[u8], reports: &[&RefReport]) -> ReportedUpdate {
    let main = reports.iter().find(|report| report.kind == ReportKind::Push).unwrap_or(&reports[0]);
    let shape = UpdateShape {
        ref_name: name,
        is_creation: main.before.is_some_and(|before| before.is_null()),
        is_deletion: main.after.is_some_and(|after| after.is_null()),
    };
    let before = main.before.filter(|before| audit.is_available(*before));
    // Gitea reports a moved tag as created.
    let may_be_moved_tag = shape.is_creation && name.starts_with(b"refs/tags/");
    let has_commits = reports.iter().flat_map(|report| &report.commits).all(|id| audit.is_available(*id));
    let has_kind = |kind: &ReportKind| reports.iter().any(|report| report.kind == *kind);
    ReportedUpdate {
        report_ids: reports.iter().map(|report| report.report_id).collect(),
        before: before.filter(|_| !may_be_moved_tag),
        after: main.after.filter(|after| audit.is_available(*after)),
        received_at: reports[0].received_at,
        novelty: Novelty::New,
        is_complete: (audit.needed_kinds)(shape).iter().all(has_kind),
        is_verified: has_commits && (before.is_some() || main.kind == ReportKind::Delete),
    }
}

fn novelty(
    audit: &ReportAudit<'_>,
    update: &ReportedUpdate,
    reports: &[&RefReport],
    captured: &[CapturedUpdate],
) -> Novelty {
    let is_late_for = |event: &CapturedUpdate| {
        reports.iter().all(|report| is_missing_from(audit, report, event))
            || (event.is_gap && may_be_inside(audit, update, event))
    };
    let equals = |event: &CapturedUpdate| {
        update.after.is_some_and(|after| audit.denotes(after, event.after))
            && update.before.is_none_or(|before| audit.denotes(before, event.before))
    };
    // The event of a deletion or a moved tag can have skipped this update, although it is no gap.
    let is_left_behind = update.before.is_some_and(|before| {
        captured.iter().any(|event| event.before == before) && captured.last().is_some_and(|last| last.after != before)
    });
    if captured.iter().any(is_late_for) {
        Novelty::Doubtful
    } else if is_left_behind || captured.iter().any(equals) {
        Novelty::Recurring
    } else {
        Novelty::New
    }
}

/// Whether a gap can have included this update.
fn may_be_inside(audit: &ReportAudit<'_>, update: &ReportedUpdate, gap: &CapturedUpdate) -> bool {
    let Some((before, after)) = update.before.zip(update.after) else { return true };
    if audit.denotes(before, gap.after) {
        return false;
    }
    let ends_inside = gap.after.is_null() || (!after.is_null() && audit.precedes(after, gap.after));
    audit.denotes(before, gap.before) || (ends_inside && audit.precedes(gap.before, before))
}

/// Gives an annotated tag to the first of `updates` that names its commit, unless one names the tag itself.
fn resolve_tag(audit: &ReportAudit<'_>, tag: ObjectId, updates: Vec<&mut ReportedUpdate>) {
    if updates.iter().any(|update| update.after == Some(tag)) {
        return;
    }
    if let Some(update) = updates.into_iter().find(|update| update.after == Some(audit.objects.peel(tag))) {
        update.after = Some(tag);
    }
}
