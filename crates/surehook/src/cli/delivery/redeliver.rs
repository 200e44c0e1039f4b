//! `surehook delivery redeliver`: sends a finished delivery again.

use surehook_outbox::Database;
use surehook_outbox::store::operate::{HowToReplay, Replayed, redeliver};
use uuid::Uuid;

use super::unknown;
use crate::cli::CliError;
use crate::cli::connect::tell_workers;
use crate::cli::output::{Out, cell, count};

pub(super) async fn run(database: &Database, original: Uuid, how: &HowToReplay, out: Out) -> Result<(), CliError> {
    let (delivery_id, ahead) = queued(original, redeliver(database, original, how).await?)?;
    tell_workers(database).await;
    let result = serde_json::json!({ "delivery_id": delivery_id, "redelivery_of": original, "result": "queued", "ahead": ahead });
    out.one(&result, || {
        let position = match ahead {
            0 => String::new(),
            _ => format!(", behind {}", count(ahead, "pending delivery", "pending deliveries")),
        };
        let id = if how.new_id {
            format!("Its new id is {delivery_id}.")
        } else {
            "It keeps its id, so a receiver that drops duplicates will not build again (see --new-id).".to_owned()
        };
        format!(
            "Queued delivery {original} again{position}.\n{id}\nFollow it with: surehook delivery explain {delivery_id}"
        )
    })
}

/// Returns the queued id and the number of deliveries ahead of it, or the reason why nothing was queued.
fn queued(id: Uuid, outcome: Replayed) -> Result<(Uuid, i64), CliError> {
    Err(match outcome {
        Replayed::Appended { delivery_id, ahead } => return Ok((delivery_id, ahead)),
        Replayed::Revived { delivery_id } => return Ok((delivery_id, 0)),
        Replayed::AlreadyReplaying => CliError::new(
            format!("Delivery {id} is still pending."),
            format!("Find out why with: surehook delivery explain {id}"),
        ),
        Replayed::AlreadyDelivered => CliError::new(
            format!("A replay of delivery {id} has just been published."),
            "Repeat the command to send it once more.",
        ),
        Replayed::AlreadyReplaced { by } => CliError::new(
            format!("Delivery {id} was replayed under a new id."),
            by.map_or_else(String::new, |by| format!("Use that id: surehook delivery redeliver {by}")),
        ),
        Replayed::Outdated { by, published, subject } => CliError::new(
            format!(
                "A newer event for {} {} (delivery {by}); the receiver would process the older one last.",
                cell(&subject, 200),
                if published { "was delivered" } else { "is pending" }
            ),
            "Add --anyway to send it regardless.",
        ),
        Replayed::EndpointRemoved => CliError::new(
            format!("The endpoint of delivery {id} was removed."),
            "Add a new endpoint with --backfill to send it earlier events.",
        ),
        Replayed::BodyMissing => CliError::new(
            format!("The body of delivery {id} is no longer stored."),
            "Only events within the retention period can be redelivered.",
        ),
        Replayed::Unknown => unknown(id),
    })
}
