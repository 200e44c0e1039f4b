//! Says after how many attempts a rejected delivery becomes a dead letter.

use std::time::Duration;

use jiff::Timestamp;
use surehook_core::model::outcome::delivery::DeliveryFacts;
use surehook_outbox::model::attempts_left::NextAttempt;
use surehook_outbox::model::retry::AttemptOutcome;
use surehook_outbox::store::operate::Attempt;
use surehook_outbox::store::operate::deliveries::response_headers;

use crate::{App, AppError, endpoints};

/// The note for a pending delivery at the head of its lane. `None` unless its last attempt was rejected.
pub(super) async fn note(app: &App, facts: &DeliveryFacts, all: &[Attempt]) -> Result<Option<String>, AppError> {
    // The list also has the attempts before a replay.
    let made = facts.head_attempts.unsigned_abs();
    let attempts = &all[all.len().saturating_sub(made as usize)..];
    let (Some(first), Some(last)) = (attempts.first(), attempts.last()) else { return Ok(None) };
    if last.outcome != AttemptOutcome::Strike.as_str() || last.ends.is_some() {
        return Ok(None);
    }

    let mut headers = response_headers(&app.database, facts.delivery.delivery_id).await?;
    let last_headers = headers.remove(&(last.seq, last.started_at)).unwrap_or_default();
    let next_at = facts.delivery.next_attempt_at.unwrap_or(facts.as_of).max(facts.as_of);
    let until_next = |time: Timestamp| Duration::try_from(next_at.duration_since(time)).unwrap_or_default();
    let next = NextAttempt {
        strikes: facts.head_strikes.unsigned_abs(),
        after_first: until_next(first.started_at),
        after_last: until_next(last.started_at),
        follows_retry_after: last_headers.iter().any(|(name, _)| name == "retry-after"),
    };

    let endpoint = endpoints::find(app, &facts.delivery.endpoint_id.to_string()).await?;
    let (fewest, most) = next.attempts_left(&endpoint).into_inner();
    let total =
        if fewest == most { (made + most).to_string() } else { format!("{} to {}", made + fewest, made + most) };
    Ok(Some(format!("If every attempt is rejected, it becomes a dead letter after {total} attempts ({made} so far).")))
}
