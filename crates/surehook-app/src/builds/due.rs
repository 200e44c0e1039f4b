//! Finds the workflows and stages that are due for an update. Without them, its build has not passed.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use jiff::Timestamp;
use surehook_core::model::builds::record::BuildRecord;
use surehook_core::model::builds::{Due, LabeledFacts, Update};
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::sql::{due, keys, records, status_reads};
use super::triggers;

/// Who asks, which decides what an unknown fact means.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// A survey, which has the paths of the disabled workflows. Triggers that it cannot read stay unknown.
    Survey { disabled: &'a [String] },
    /// A result before the survey has ended. That may run on a server which can read the triggers.
    Provisional,
}

/// Reads what is due for any number of updates, for [`judge`](surehook_core::model::builds::judge).
pub(super) struct DueReader<'a> {
    database: &'a Database,
    /// The events whose builds are in `settled`, if their surveys have ended.
    event_ids: Vec<Uuid>,
    /// By event and endpoint.
    settled: HashMap<(Uuid, Uuid), Due>,
    /// By endpoint and repository.
    records: HashMap<(Uuid, Uuid), BuildRecord>,
}

impl<'a> DueReader<'a> {
    /// One query serves most of these events.
    pub(super) async fn new(database: &'a Database, event_ids: &[Uuid]) -> Result<Self, DatabaseError> {
        let settled = due::settled(database, event_ids).await?;
        Ok(Self { database, event_ids: event_ids.to_vec(), settled, records: HashMap::new() })
    }

    /// What is due for an update at the endpoint of `labeled`, which expects builds.
    pub(super) async fn read(&mut self, labeled: &LabeledFacts, update: &Update) -> Result<Due, DatabaseError> {
        let (event_id, endpoint_id) = (update.target.event_id, labeled.policy.endpoint_id);
        if !self.event_ids.contains(&event_id) {
            self.event_ids.push(event_id);
            self.settled.extend(due::settled(self.database, &[event_id]).await?);
        }
        if let Some(due) = self.settled.get(&(event_id, endpoint_id)) {
            return Ok(due.clone());
        }

        let repository_id = update.target.repository_id;
        let record = match self.records.entry((endpoint_id, repository_id)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let record = records::find(&self.database.session().await?, endpoint_id, repository_id).await?;
                entry.insert(record.for_glob(labeled.policy.context()))
            }
        };
        Box::pin(find_absent(self.database, record, labeled, update, Purpose::Provisional)).await
    }
}

/// What the record and the triggers make due for an update, and its build lacks so far.
pub(super) async fn find_absent(
    database: &Database,
    record: &BuildRecord,
    labeled: &LabeledFacts,
    update: &Update,
    purpose: Purpose<'_>,
) -> Result<Due, DatabaseError> {
    if record.is_empty() {
        return Ok(Due::default());
    }
    let keys = keys::of_update(database, update, None).await?.head;
    let mut due = labeled.usually_due(update, &keys, record);
    let (disabled, disabled_as_of) = match purpose {
        Purpose::Survey { disabled } => (disabled, Timestamp::MAX),
        Purpose::Provisional => {
            due.is_provisional = true;
            record.disabled_files()
        }
    };

    let repository_id = update.target.repository_id;
    if let Some(history) = triggers::history_in(record, labeled, update)
        && let Some(input) = update.trigger_input(None)
        && status_reads::source(database, repository_id).await?.is_some()
    {
        match triggers::judge(database, repository_id, &history, Some(input)).await? {
            Some(mut judged) => {
                history.remove_disabled(&mut judged, disabled, disabled_as_of);
                history.apply_triggers(&mut due, &judged);
            }
            None if due.is_provisional => history.assume_triggered(&mut due),
            None => {}
        }
    }
    Ok(labeled.absent(update, due))
}
