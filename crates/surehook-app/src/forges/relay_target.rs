//! The repository to which a forge's event belongs, and the way of that event into the outbox.

use serde_json::Value;
use surehook_capture::payload::relayed::Relayed;
use surehook_capture::routing::EventRouter;
use surehook_outbox::store::publishing::batch::enqueue_routed;
use surehook_outbox::store::publishing::enqueue::NewEvent;
use surehook_outbox::store::publishing::routing::Router;
use surehook_runtime::{DatabaseError, Transaction};
use surehook_store::forges::reports::UpstreamKey;
use surehook_store::forges::{self, Forge, waiting_events};
use uuid::Uuid;

/// The repository to which an event belongs.
pub(super) struct Target {
    pub(super) upstream_id: i64,
    /// `None` until a listing has found it.
    pub(super) repository_id: Option<Uuid>,
    pub(super) name: String,
}

/// An event for the outbox.
pub(super) struct RelayedEvent<'a> {
    /// The event's id follows from it, so receivers see the same one after a restore of the database.
    pub(super) name: &'a str,
    pub(super) relayed: Relayed<'a>,
    pub(super) body: &'a [u8],
    pub(super) outline: &'a Value,
}

impl Target {
    pub(super) fn key(&self, forge: &Forge) -> UpstreamKey {
        UpstreamKey { connection_id: forge.connection_id, upstream_id: self.upstream_id }
    }

    /// Adds an event to the outbox, or lets it wait for the pushes that were reported before it.
    /// Returns false if it is not stored, because no endpoint selects it and their limit is reached.
    pub(super) async fn enqueue(
        &self,
        transaction: &Transaction<'_>,
        router: &dyn Router,
        forge: &Forge,
        event: RelayedEvent<'_>,
    ) -> Result<bool, DatabaseError> {
        let RelayedEvent { name, relayed, body, outline } = event;
        let connection_id = forge.connection_id;
        let aggregate_id =
            self.repository_id.map_or_else(|| format!("{connection_id}/{}", self.upstream_id), |id| id.to_string());
        let event_type = relayed.event_type();
        let event = NewEvent {
            event_type: &event_type,
            aggregate_id: &aggregate_id,
            payload: body,
            event_id: Some(Uuid::new_v5(&connection_id, name.as_bytes())),
            aggregate_name: Some(&self.name),
            ordering_key: Some(&aggregate_id),
            idempotency_key: None,
        };
        // The webhooks that report on builds are rarely selected, and count even if they are not stored.
        crate::builds::note_relayed(transaction, &event, outline).await?;
        if !forges::unselected_hooks::admit(transaction, connection_id, &event).await? {
            return Ok(false);
        }
        // A waiting event is routed to all endpoints, and a reconstructed one must not be.
        let can_wait = !forge.settings.paused && !relayed.is_reconstructed();
        if !can_wait {
            Box::pin(waiting_events::release_all(transaction, &EventRouter, connection_id, Some(self.upstream_id)))
                .await?;
        } else if waiting_events::insert_if_behind(transaction, self.key(forge), &event).await? {
            return Ok(true);
        }
        enqueue_routed(transaction, router, &[event], &[]).await?;
        Ok(true)
    }
}
