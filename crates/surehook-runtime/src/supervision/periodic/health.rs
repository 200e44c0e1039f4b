//! Records whether each task is in an iteration, and whether its latest one has failed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use parking_lot::Mutex;

use super::task::{OnFailure, OnStall, TaskSpec};
use crate::supervision::loops::LoopProgress;

/// The records of a process. Each task owns its record, so a task that has ended reports nothing.
#[derive(Clone, Debug, Default)]
pub(super) struct HealthRecords(Arc<Mutex<Vec<Weak<HealthRecord>>>>);

/// The health of one start of a task.
#[derive(Debug)]
pub(super) struct HealthRecord {
    spec: TaskSpec,
    progress: LoopProgress,
    has_failed: AtomicBool,
}

impl HealthRecords {
    pub(super) fn add(&self, spec: &TaskSpec, progress: LoopProgress) -> Arc<HealthRecord> {
        let record = Arc::new(HealthRecord { spec: spec.clone(), progress, has_failed: AtomicBool::new(false) });
        let mut records = self.0.lock();
        records.retain(|record| record.strong_count() > 0);
        records.push(Arc::downgrade(&record));
        record
    }

    pub(super) fn failing(&self) -> Vec<&'static str> {
        self.loop_names(|record| {
            record.spec.on_failure == OnFailure::Report && record.has_failed.load(Ordering::Relaxed)
        })
    }

    pub(super) fn overdue(&self) -> Vec<&'static str> {
        self.loop_names(
            |record| matches!(record.spec.on_stall, OnStall::Report(limit) if record.progress.busy_for() > limit),
        )
    }

    fn loop_names(&self, is_selected: impl Fn(&HealthRecord) -> bool) -> Vec<&'static str> {
        let records = self.0.lock();
        let selected = records.iter().filter_map(Weak::upgrade).filter(|record| is_selected(record));
        let names: BTreeSet<&'static str> = selected.map(|record| record.spec.loop_name).collect();
        names.into_iter().collect()
    }
}

impl HealthRecord {
    pub(super) fn progress(&self) -> &LoopProgress {
        &self.progress
    }

    pub(super) fn begin_iteration(&self) {
        self.progress.mark_busy();
        if let OnStall::ExportIterationAge(age) | OnStall::ExportAge(age) = &self.spec.on_stall {
            age.beat();
        }
    }

    pub(super) fn end_iteration(&self, has_succeeded: bool) {
        self.has_failed.store(!has_succeeded, Ordering::Relaxed);
        self.progress.record_result(has_succeeded, Instant::now());
        self.progress.mark_idle();
        if let OnStall::ExportIterationAge(age) = &self.spec.on_stall {
            age.mark_idle();
        }
    }
}

impl Drop for HealthRecord {
    fn drop(&mut self) {
        if let OnStall::ExportIterationAge(age) | OnStall::ExportAge(age) = &self.spec.on_stall {
            age.mark_idle();
        }
    }
}
