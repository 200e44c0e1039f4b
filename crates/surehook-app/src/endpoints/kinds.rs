//! Keeps the two kinds of events apart: Git pushes, and the events that an application publishes.
//!
//! An endpoint without event types receives both. A new one therefore gets the kind that its settings imply, or must
//! name one if it could receive both. A stored endpoint is never narrowed: it opens an alert instead.

use std::collections::BTreeSet;

use surehook_capture::payload::formats::Format;
use surehook_core::message;
use surehook_core::model::message::{Message, Part, Setting};
pub use surehook_outbox::model::endpoint::APPLICATION_TYPES;
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::model::scope::Selector;
use surehook_outbox::store::endpoints::event_kinds;
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::endpoints::{routes, scopes};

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

/// The globs through which the endpoint would be sent both kinds, without having asked for both.
pub(crate) fn undecided_globs(endpoint: &Endpoint) -> BTreeSet<&str> {
    if endpoint.purpose().duty.sends_nothing() || !carries_both(Format::parse(&endpoint.format)) {
        return BTreeSet::new();
    }
    endpoint.undecided_globs()
}

/// Those of `globs` that match a repository, or one of the `planned` names.
pub(crate) async fn matching_repositories<'a>(
    client: &impl Sql,
    mut globs: BTreeSet<&'a str>,
    planned: &BTreeSet<String>,
) -> Result<BTreeSet<&'a str>, DatabaseError> {
    for unmatched in scopes::unmatched_globs(client, &globs, planned).await? {
        globs.remove(unmatched.as_str());
    }
    Ok(globs)
}

/// Fails if one of the [`undecided_globs`] that an endpoint gains could select both kinds. Any group can be the name of
/// the next customer, so it is enough that the installation has customers or an application's events at all.
pub(crate) async fn check(
    client: &impl Sql,
    new_globs: BTreeSet<&str>,
    planned_repositories: &BTreeSet<String>,
) -> Result<(), AppError> {
    if new_globs.is_empty() {
        return Ok(());
    }
    if !routes::has_owners(client).await? && !event_kinds::event_kinds(client).await?.has_application_events {
        return Ok(());
    }
    let matching = matching_repositories(client, new_globs, planned_repositories).await?;
    let Some(glob) = matching.first() else { return Ok(()) };
    let problem = format!(
        "With the scope {glob} and no event types, the endpoint would receive both the pushes and the events of your \
         application whose names match."
    );
    Err(AppError::missing(Setting::EventTypes, problem).hint(message!["Choose ", choices(), "."]))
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
