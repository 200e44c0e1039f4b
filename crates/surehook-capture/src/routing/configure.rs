//! Validates and saves an endpoint's event types, filter and templates.

use jiff::Timestamp;
use surehook_core::model::alerts::{ALERT_EVENT, message};
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::endpoints::filter::PushFilter;
use surehook_core::model::forges::ForgeKind;
use surehook_core::model::message::{Setting, Warning};
use surehook_forge::hooks::event_name;
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::model::routing::Event;
use surehook_outbox::store::endpoints::undelivered;
use surehook_outbox::store::operate::bodies::load_event;
use surehook_outbox::store::operate::events::EventKey;
use surehook_outbox::store::publishing::routing;
use surehook_runtime::{Database, DatabaseError, Transaction};
use surehook_store::endpoints::routes;
use uuid::Uuid;

use super::Routing;
use super::rule::Rule;
use super::source::{Identities, Source};
use super::warnings::relay_warnings;
use crate::payload::formats::template::{Context, Template};
use crate::payload::formats::{ForgeEvent, ForgeFormat as _, Format, sample};
use crate::payload::native::EVENT_TYPE;
use crate::payload::relayed;

/// The only glob that selects pushes. Like any glob, it selects no alerts and no relayed events.
pub(super) const ALL_TYPES: &str = "*";

/// Why the settings were not saved.
#[derive(Debug, thiserror::Error)]
pub enum ConfigureError {
    #[error("The {format} format has no event type {name:?}.")]
    UnknownEventType { format: &'static str, name: String, known: Vec<String> },
    #[error("Filters apply to pushes, which this endpoint does not receive.")]
    FilterWithoutPushes,
    #[error("The {0} format does not use templates.")]
    TemplateInOtherFormat(String),
    #[error("The template format needs a template.")]
    TemplateMissing,
    #[error("Invalid template: {problem}.")]
    InvalidTemplate { setting: Setting, problem: String },
    #[error(transparent)]
    Database(#[from] DatabaseError),
}

/// The event types to store for those that were requested; `None` means all.
///
/// A forge format has a fixed set of events, and relayed ones must be named. Other formats accept any name or glob, because other
/// producers define their own.
pub fn event_types(format: &str, requested: Option<Vec<String>>) -> Result<Option<Vec<String>>, ConfigureError> {
    let Some(Format::Forge(forge)) = Format::parse(format) else { return Ok(requested) };
    let Some(requested) = requested else { return Ok(Some(event_names(forge, |_| true))) };
    let known = known_event_types(forge);
    let mut names = Vec::new();
    for name in requested.iter().flat_map(|list| list.split(',')).map(str::trim) {
        let normalized = event_name(forge, name);
        if name == EVENT_TYPE {
            names.extend(event_names(forge, ForgeEvent::is_default));
        } else if name == ALL_TYPES {
            names.extend(event_names(forge, |_| true));
        } else if known.contains(&normalized) {
            names.push(normalized);
        } else {
            return Err(ConfigureError::UnknownEventType { format: forge.as_str(), name: name.into(), known });
        }
    }
    Ok(Some(known.into_iter().filter(|name| names.contains(name)).collect()))
}

/// The event types of a forge's format: those of ref updates, then the relayed ones.
pub fn known_event_types(forge: ForgeKind) -> Vec<String> {
    let mut known = event_names(forge, |_| true);
    known.extend(relayed::names(forge).map(str::to_owned));
    known
}

/// The event types of a new endpoint that requests none; `None` means all.
pub fn default_event_types(format: Format) -> Option<Vec<String>> {
    let Format::Forge(forge) = format else { return None };
    Some(event_names(forge, ForgeEvent::is_default))
}

fn event_names(forge: ForgeKind, is_wanted: fn(ForgeEvent) -> bool) -> Vec<String> {
    forge.events().iter().filter(|kind| is_wanted(**kind)).map(|kind| kind.as_str().to_owned()).collect()
}

/// Validates and stores the settings of an endpoint that this transaction added or changed. Returns warnings.
pub async fn save(
    transaction: &Transaction<'_>,
    endpoint: &Endpoint,
    policy: &BuildPolicy,
    settings: &Routing,
) -> Result<Vec<Warning>, ConfigureError> {
    let format = Format::parse(&endpoint.format);
    let has_filter = !settings.filter.options().is_empty();
    if has_filter && (endpoint.purpose().duty.carries_alerts() || matches!(format, None | Some(Format::PagerDuty))) {
        return Err(ConfigureError::FilterWithoutPushes);
    }
    let warnings = match (format == Some(Format::Template), settings.template == Template::default()) {
        (true, true) => return Err(ConfigureError::TemplateMissing),
        (true, false) => {
            let is_for_repositories =
                routes::is_repository_scope(transaction, endpoint.aggregate_id.as_deref()).await?;
            let samples = if is_for_repositories { samples(endpoint, &settings.filter) } else { Vec::new() };
            let validated = settings.template.validate(&samples).map_err(|problem| ConfigureError::InvalidTemplate {
                setting: invalid_part(&settings.template, &samples),
                problem,
            });
            Vec::from_iter(validated?.into_iter().map(Warning::from))
        }
        (false, false) => return Err(ConfigureError::TemplateInOtherFormat(endpoint.format.clone())),
        (false, true) => {
            relay_warnings(transaction, endpoint, policy, has_filter).await?.into_iter().map(Warning::from).collect()
        }
    };
    let is_routed = has_filter || format.is_some_and(Format::is_rendered);
    let stored = is_routed.then(|| settings.to_stored());
    routing::set(transaction, endpoint.endpoint_id, stored.as_deref()).await?;
    Ok(warnings)
}

/// The setting that makes an invalid template fail.
fn invalid_part(template: &Template, samples: &[(&str, Context)]) -> Setting {
    let url_only = Template { path: template.path.clone(), ..Template::default() };
    if template.check_content_type().is_err() {
        Setting::ContentType
    } else if template.path.is_some() && url_only.validate(samples).is_err() {
        Setting::Url
    } else {
        Setting::BodyTemplate
    }
}

/// Samples of the events that the endpoint subscribes to; none if the shape of any of them is unknown.
fn samples(endpoint: &Endpoint, filter: &PushFilter) -> Vec<(&'static str, Context)> {
    let may_receive_tags =
        !(filter.refs.has_inclusions() && filter.refs.tags.is_empty() && filter.refs.refs.is_empty());
    let time = Timestamp::UNIX_EPOCH;
    let alert = |resolved_at| Context::of_event(ALERT_EVENT, message::sample(time, resolved_at));
    let mut samples = Vec::new();
    for name in endpoint.event_types.as_deref().unwrap_or(&[EVENT_TYPE.to_owned()]) {
        if is_push_type(name) {
            let pushes =
                sample::pushes().into_iter().filter(|(_, push)| may_receive_tags || push.event.tag().is_none());
            let pushes = pushes.filter(|(_, push)| !(filter.skip_deletions && push.event.deleted));
            samples.extend(pushes.map(|(description, push)| (description, Context::of_push(&push))));
        } else if name == ALERT_EVENT {
            samples.extend([("an open alert", alert(None)), ("a resolved alert", alert(Some(time)))]);
        } else {
            return Vec::new();
        }
    }
    samples
}

pub(super) fn is_push_type(name: &str) -> bool {
    name == EVENT_TYPE || name == ForgeEvent::Push.as_str() || name == ALL_TYPES
}

/// The endpoint's forge and the events that it takes from there. `None` if there are none.
pub fn relayed_events(endpoint: &Endpoint) -> Option<(ForgeKind, Vec<&'static str>)> {
    let Format::Forge(forge) = Format::parse(&endpoint.format)? else { return None };
    let types = endpoint.event_types.as_ref()?;
    let names = Vec::from_iter(relayed::names(forge).filter(|name| types.iter().any(|selected| selected == name)));
    (!names.is_empty()).then_some((forge, names))
}

/// The result of [`render_undelivered`].
#[derive(Default)]
pub struct Rerendered {
    /// Dead letters that now hold the new rendering.
    pub dead_letters: i64,
    /// Deliveries that were left unchanged, because the templates fail for them or their event has expired.
    pub failed: i64,
}

/// Applies an endpoint's current templates to its dead letters and pending deliveries. May be repeated.
pub async fn render_undelivered(database: &Database, endpoint_id: Uuid) -> Result<Rerendered, DatabaseError> {
    let subscription = routing::subscription(&database.session().await?, endpoint_id).await?;
    let undelivered = undelivered::list(&database.session().await?, endpoint_id).await?;
    let rule = Rule::new(&subscription);
    let mut identities = Identities::new();
    let mut result = Rerendered::default();
    for delivery in undelivered {
        let Some((stored, payload)) =
            load_event(database, EventKey { event_id: delivery.event_id, created_at: delivery.event_created_at })
                .await?
        else {
            result.failed += 1;
            continue;
        };
        let session = database.session().await?;
        let event = Event::new(&stored.event_type, &stored.aggregate_id, &payload, stored.created_at);
        let webhook =
            rule.render_template(Source::load(&session, event, &[], &mut identities).await?.template_context());
        if webhook.error().is_some() {
            result.failed += 1;
            continue;
        }
        undelivered::replace_rendering(&session, &subscription, &delivery, &webhook).await?;
        result.dead_letters += i64::from(delivery.is_dead);
    }
    Ok(result)
}
