//! An event prepared for routing: parsed once, and rendered at most once per forge event.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use serde_json::Value;
use surehook_core::model::builds::SkipRequest;
use surehook_core::model::endpoints::filter::disable_misleading_skip_markers;
use surehook_core::model::forges::ForgeKind;
use surehook_core::model::pushes::payload::PushEvent;
use surehook_outbox::model::routing::{Event, Subscription, Webhook, private_name};
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::endpoints::build_policies;
use surehook_store::forges::reports::bodies::{self, BodySource, EventReports, RefusedBody, ReportedWebhook};
use surehook_store::repositories::identity::{self, RepositoryIdentity};
use uuid::Uuid;

use crate::payload::formats::template::Context;
use crate::payload::formats::{ForgeEvent, ForgeFormat as _, Format, Push};
use crate::payload::native::EVENT_TYPE;
use crate::payload::relayed::Relayed;

/// The repositories that have been looked up so far.
pub(super) type Identities = HashMap<Uuid, Option<(RepositoryIdentity, Option<BodySource>)>>;

pub(super) struct Source<'a> {
    pub(super) event: Event<'a>,
    /// A copy of the payload that native webhooks share.
    pub(super) payload: Bytes,
    /// The push, or why the event is not one. Other producers can record any payload under any type.
    pub(super) push: Result<Push, String>,
    /// The forge of the repository, if its connection passes bodies on.
    origin: Option<ForgeKind>,
    /// The webhooks that it sent for this push, if an endpoint has its format.
    reported: Vec<ReportedWebhook>,
    /// The endpoints that get a skip marker as it is, although it may hide an earlier push. They list it as unconfirmed.
    keeping_markers: Vec<Uuid>,
    /// The forge's bodies that cannot be passed on.
    refused: Vec<RefusedBody>,
    /// Those in whose place an endpoint has got a rendered body.
    replaced: Vec<RefusedBody>,
    rendered: HashMap<(ForgeKind, ForgeEvent), Webhook>,
}

impl<'a> Source<'a> {
    /// Also reads what the forge formats among `subscriptions` need.
    pub(super) async fn load(
        client: &impl Sql,
        event: Event<'a>,
        subscriptions: &[Subscription],
        identities: &mut Identities,
    ) -> Result<Self, DatabaseError> {
        let push = match parse_push(&event) {
            Ok(push) => push,
            Err(reason) => return Ok(Self::without_reports(event, Err(reason))),
        };

        let has_format = |kind| subscriptions.iter().any(|to| Format::parse(&to.format) == Some(Format::Forge(kind)));
        let id = push.repository.id;
        if let Entry::Vacant(entry) = identities.entry(id) {
            let has_forge_format = ForgeKind::ALL.into_iter().any(has_format);
            let source = if has_forge_format { bodies::source(client, id).await? } else { None };
            entry.insert(identity::resolve(client, id).await?.map(|repository| (repository, source)));
        }
        let Some((repository, source)) = identities[&id].clone() else {
            return Ok(Self::without_reports(event, Err(format!("repository {id} is unknown"))));
        };

        let origin = source.as_ref().map(|source| source.kind);
        let mut reports = EventReports::default();
        if let Some(source) = source.as_ref().filter(|source| has_format(source.kind)) {
            reports = bodies::of_event(client, push.event_id, &repository, source).await?;
        }

        let mut keeping_markers = Vec::new();
        let is_rendered = origin.is_some() && reports.verified.iter().all(|reported| reported.body.is_none());
        if is_rendered && SkipRequest::of(&push) == SkipRequest::LastPush {
            let endpoint_ids = Vec::from_iter(subscriptions.iter().map(|to| to.endpoint_id));
            keeping_markers = build_policies::expecting_usual_builds(client, &endpoint_ids).await?;
        }

        let facts = source.map(|source| source.facts).unwrap_or_default();
        let push = Push { event: push, repository, facts, recorded_at: event.created_at };
        Ok(Self {
            origin,
            keeping_markers,
            reported: reports.verified,
            refused: reports.refused,
            ..Self::without_reports(event, Ok(push))
        })
    }

    fn without_reports(event: Event<'a>, push: Result<Push, String>) -> Self {
        Self {
            event,
            payload: Bytes::copy_from_slice(event.payload),
            push,
            origin: None,
            keeping_markers: Vec::new(),
            reported: Vec::new(),
            refused: Vec::new(),
            replaced: Vec::new(),
            rendered: HashMap::new(),
        }
    }

    /// Records each of the forge's bodies in whose place one has been rendered.
    pub(super) async fn record_replacements(&self, client: &impl Sql) -> Result<(), DatabaseError> {
        for body in &self.replaced {
            bodies::record_replacement(client, body).await?;
        }
        Ok(())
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

    /// The webhooks for a push in this format. Those that the forge itself sent keep their order.
    pub(super) fn forge_events(&self, forge: ForgeKind, push: &PushEvent) -> Vec<ForgeEvent> {
        let usual = if self.origin == Some(forge) { forge.own_events_for(push) } else { forge.events_for(push) };

        let mut events = Vec::new();
        if self.origin == Some(forge) {
            for reported in &self.reported {
                let mut known = usual.iter().chain(forge.events()).copied();
                if let Some(event) = known.find(|event| event.report_kind() == reported.kind) {
                    events.push(event);
                }
            }
        }

        for (position, event) in usual.iter().enumerate() {
            if !events.contains(event) {
                events.insert(position, *event);
            }
        }
        events
    }

    pub(super) fn forge_webhook(&mut self, forge: ForgeKind, kind: ForgeEvent, endpoint_id: Uuid) -> Webhook {
        let push = match &self.push {
            Ok(push) => push,
            Err(error) => return Webhook::failed(kind.as_str(), error),
        };

        if self.origin == Some(forge)
            && let Some(position) = self.refused.iter().position(|body| body.kind == kind.report_kind())
        {
            self.replaced.push(self.refused.remove(position));
        }

        if self.keeping_markers.contains(&endpoint_id) {
            let mut webhook = forge.render(kind, push);
            // Webhooks with the same name share one stored body.
            webhook.name = private_name(&webhook.name, endpoint_id);
            return webhook;
        }

        let render = || {
            let Some(origin) = self.origin else { return forge.render(kind, push) };
            let reported = self.reported.iter_mut().find(|reported| reported.kind == kind.report_kind());
            let is_lost = origin == forge && reported.is_none();
            if origin == forge
                && let Some(reported) = reported
                && let Some(body) = reported.body.take()
            {
                return Relayed::ref_update(forge, kind).render(body.into());
            }

            let mut push = push.clone();
            disable_misleading_skip_markers(&mut push.event);
            push.event.reconstructed |= is_lost;
            forge.render(kind, &push)
        };
        self.rendered.entry((forge, kind)).or_insert_with(render).clone()
    }
}

/// The push that an event describes, or why the event is not one.
fn parse_push(event: &Event<'_>) -> Result<PushEvent, String> {
    if event.event_type != EVENT_TYPE {
        return Err(format!("an event of type {} is not a push", event.event_type));
    }
    serde_json::from_slice(event.payload).map_err(|error| format!("the payload is not a valid push: {error}"))
}
