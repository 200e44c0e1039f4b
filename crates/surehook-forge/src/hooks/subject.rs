//! Reads which repository a webhook is about, and what has happened to it.

use surehook_core::model::forges::ForgeKind;

use super::json_of;
use crate::dialect::hooks::{Subject, SubjectFields};
use crate::kinds;

impl Subject {
    /// Reads the body of the event `name`, which is JSON or a form. `None` for an event of the organization.
    pub fn read(kind: ForgeKind, name: &str, body: &[u8]) -> serde_json::Result<Option<Self>> {
        let json = json_of(body);
        let fields: SubjectFields<'_> = serde_json::from_slice(&json)?;
        let dialect = kinds::dialect_of(kind);
        let change = dialect.change(name, &fields);
        let subject = dialect.subject(name, fields);
        Ok(subject.map(|subject| Self { change, ..subject }))
    }
}
