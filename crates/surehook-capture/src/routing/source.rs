//! An event prepared for routing: parsed once, and rendered at most once per forge event.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use serde_json::Value;
use surehook_core::model::event::PushEvent;
use surehook_core::model::forge::ForgeKind;
use surehook_outbox::model::routing::{Event, Webhook};
use surehook_outbox::{DatabaseError, Sql};
use surehook_store::identity::{self, RepositoryIdentity};
use uuid::Uuid;

use crate::payload::formats::template::Context;
use crate::payload::formats::{ForgeEvent, ForgeFormat as _, Push};
use crate::payload::native::EVENT_TYPE;

/// The repositories that have been looked up so far.
pub(super) type Identities = HashMap<Uuid, Option<RepositoryIdentity>>;

pub(super) struct Source<'a> {
    pub(super) event: Event<'a>,
    /// A copy of the payload that native webhooks share.
    pub(super) payload: Bytes,
    /// The push, or why the event is not one. Other producers can record any payload under any type.
    pub(super) push: Result<Push, String>,
    rendered: HashMap<(ForgeKind, ForgeEvent), Webhook>,
}

impl<'a> Source<'a> {
    pub(super) async fn load(
        client: &impl Sql,
        event: Event<'a>,
        identities: &mut Identities,
    ) -> Result<Self, DatabaseError> {
        let push = match (event.event_type == EVENT_TYPE).then(|| serde_json::from_slice::<PushEvent>(event.payload)) {
            None => Err(format!("an event of type {} is not a push", event.event_type)),
            Some(Err(error)) => Err(format!("the payload is not a valid push: {error}")),
            Some(Ok(push)) => {
                let id = push.repository.id;
                if let Entry::Vacant(entry) = identities.entry(id) {
                    entry.insert(identity::resolve(client, id).await?);
                }
                match identities[&id].clone() {
                    Some(repository) => Ok(Push { event: push, repository, recorded_at: event.created_at }),
                    None => Err(format!("repository {id} is unknown")),
                }
            }
        };
        Ok(Self { event, payload: Bytes::copy_from_slice(event.payload), push, rendered: HashMap::new() })
    }

    pub(super) fn json(&self) -> Result<Value, String> {
        serde_json::from_slice(self.event.payload).map_err(|error| format!("the payload is not JSON: {error}"))
    }

    /// The ref of a push, even if the rest of its payload is not valid.
    pub(super) fn ref_name(&self) -> Option<String> {
        match &self.push {
            Ok(push) => Some(push.event.name.clone()),
            Err(_) if self.event.event_type == EVENT_TYPE => self.json().ok()?["ref"].as_str().map(str::to_owned),
            Err(_) => None,
        }
    }

    pub(super) fn template_context(&self) -> Result<Context, String> {
        match &self.push {
            Ok(push) => Ok(Context::of_push(push)),
            Err(_) => Context::of_payload(self.event.event_type, self.event.payload),
        }
    }

    pub(super) fn forge_webhook(&mut self, forge: ForgeKind, kind: ForgeEvent) -> Webhook {
        match &self.push {
            Ok(push) => self.rendered.entry((forge, kind)).or_insert_with(|| forge.render(kind, push)).clone(),
            Err(error) => Webhook::failed(kind.as_str(), error),
        }
    }
}
