//! The table `repository_reason_codes`: the codes of a repository's stored messages.

use surehook_core::model::message::ReasonCode;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// Saves the code of a message. Call it in the transaction that stores the message.
pub(crate) async fn save(
    client: &impl Sql,
    repository_id: Uuid,
    code: ReasonCode,
    message: &str,
) -> Result<(), DatabaseError> {
    statement!(
        SAVE_REASON_CODE = "
        INSERT INTO repository_reason_codes (repository_id, code, message) VALUES ($1, $2, $3)
        ON CONFLICT (repository_id, code) DO UPDATE SET message = excluded.message"
    );
    client.run(&SAVE_REASON_CODE, &[&repository_id, &code.as_str(), &message]).await.map(drop)
}
