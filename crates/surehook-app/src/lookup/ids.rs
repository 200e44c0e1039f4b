//! Resolves ids that may be abbreviated to a unique prefix.

use surehook_store::ids;
pub use surehook_store::ids::{DIGITS_MIN, Kind, Prefix};
use uuid::Uuid;

use crate::{App, AppError};

/// Candidates listed for an ambiguous prefix.
const CANDIDATES_MAX: i64 = 5;
/// The hint for an id that names no dead letter. It is often that of a delivery in another state.
pub(crate) const NO_DEAD_LETTER_HINT: &str = "To send a delivery in any state, use `surehook delivery redeliver ID`. \
    List dead letters with: surehook dlq list";

/// Returns the only id that begins with `text`. A complete id is returned without checking that it exists.
pub async fn resolve(app: &App, kind: Kind, text: &str) -> Result<Uuid, AppError> {
    let text = text.trim();
    if let Ok(id) = text.parse() {
        return Ok(id);
    }
    let (noun, list) = match kind {
        Kind::Alert => ("alert", "alert list --all --json"),
        Kind::DeadLetter => ("dead letter", "dlq list"),
        Kind::Delivery => ("delivery", "delivery list"),
        Kind::Event => ("event", "event list"),
        Kind::Job => ("job", "job list"),
        Kind::Token => ("token", "token list"),
    };
    let prefix = Prefix::parse(text).ok_or_else(|| {
        AppError::invalid(format!("{text:?} is not a valid {noun} id."))
            .hint(format!("Give the id, or at least its first {DIGITS_MIN} digits."))
    })?;
    match ids::find(&app.database, kind, prefix, CANDIDATES_MAX).await?.as_slice() {
        [id] => Ok(*id),
        [] => {
            let hint = if matches!(kind, Kind::DeadLetter) {
                NO_DEAD_LETTER_HINT.to_owned()
            } else {
                format!("List them with: surehook {list}")
            };
            Err(AppError::not_found(format!("No {noun} has an id that begins with {text}.")).hint(hint))
        }
        several => {
            let candidates: Vec<String> = several.iter().map(Uuid::to_string).collect();
            Err(AppError::invalid(format!("The {noun} id prefix {text} is ambiguous."))
                .hint(format!("Give more digits. Matches include: {}", candidates.join(", "))))
        }
    }
}

pub(crate) fn delivery_not_found(id: Uuid) -> AppError {
    AppError::not_found(format!("There is no delivery {id}."))
        .hint("It may be older than the retention period. List deliveries with: surehook delivery list")
}
