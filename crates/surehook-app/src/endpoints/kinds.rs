//! Keeps the two kinds of events apart: Git pushes, and the events that an application publishes.
//!
//! An endpoint without event types receives both. A new one therefore gets the kind that its settings imply, or must
//! name one if it could receive both. A stored endpoint is never narrowed: `doctor` reports it instead.

use surehook_capture::payload::formats::Format;
use surehook_core::message;
use surehook_core::model::message::{Message, Part, Setting};
pub use surehook_outbox::model::endpoint::APPLICATION_TYPES;
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::model::scope::Selector;
use surehook_outbox::model::send_mode::SendMode;
use surehook_outbox::store::endpoints::event_kinds;
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::endpoints::routes;

use super::CreateEndpoint;
use crate::AppError;

/// The event type that selects every push in the formats that also carry an application's events.
pub const PUSH_TYPE: &str = "push";

impl CreateEndpoint {
    /// Selects only pushes, unless the request names event types or a format that has its own.
    pub fn default_to_pushes(&mut self) {
        let format = self.format.as_deref().map_or(Some(Format::Native), Format::parse);
        if !self.alerts && carries_both(format) {
            self.settings.event_types.get_or_insert_with(|| vec![PUSH_TYPE.into()]);
        }
    }

    /// Whether it has a filter or expects builds, and has a glob that could also match an application's aggregates.
    pub(crate) fn implies_pushes(&self) -> bool {
        let settings = &self.settings;
        // An application may pass on its customer's filters, which must not subscribe the customer to pushes.
        if settings.owner.is_some() {
            return false;
        }
        let mut scopes = settings.repositories.iter().flatten().chain(&settings.repository);
        let patterns = [&settings.branches, &settings.tags, &settings.refs, &settings.paths];
        let has_filter = patterns.into_iter().flatten().any(|list| !list.is_empty())
            || settings.skip_ci == Some(true)
            || settings.skip_deletions == Some(true);
        let expects_builds = settings.expect_status.as_deref().is_some_and(|glob| !matches!(glob.trim(), "" | "none"));
        (has_filter || expects_builds) && scopes.any(|scope| Selector::is_glob(scope))
    }
}

pub(super) fn carries_both(format: Option<Format>) -> bool {
    matches!(format, Some(Format::Native | Format::Slack | Format::Template))
}

/// Whether the endpoint is sent both kinds from every source, without having asked for both.
pub(crate) fn is_undecided(endpoint: &Endpoint) -> bool {
    endpoint.selects_everything_by_default()
        && endpoint.send != SendMode::Never
        && carries_both(Format::parse(&endpoint.format))
}

/// Whether the installation has repositories and an application's events.
pub(crate) async fn has_both(client: &impl Sql) -> Result<bool, DatabaseError> {
    Ok(routes::has_repositories(client).await? && event_kinds::event_kinds(client).await?.has_application_events)
}

/// Fails if an endpoint that is new, or has just become undecided, would receive both kinds.
pub(crate) async fn check(client: &impl Sql, endpoint: &Endpoint) -> Result<(), AppError> {
    if is_undecided(endpoint) && has_both(client).await? {
        let problem = "With the scope * and no event types, the endpoint would receive every repository's pushes and \
                       every event of your application.";
        return Err(AppError::missing(Setting::EventTypes, problem).hint(message!["Choose ", choices(), "."]));
    }
    Ok(())
}

/// The settings that decide which kind an endpoint receives.
pub(crate) fn choices() -> Message {
    let types = |name: &str| Part::List(Setting::EventTypes, vec![name.into()]);
    message![
        types(PUSH_TYPE),
        " for pushes, ",
        types(APPLICATION_TYPES),
        " for the application's events, or ",
        types("*"),
        " for both",
    ]
}
