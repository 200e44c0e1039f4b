//! Declares an endpoint: creates it, or updates the one with the same name.

use std::time::Duration;

use surehook_runtime::Database;

use super::Error;
use crate::model::clock::milliseconds;
use crate::model::endpoint::{APPLICATION_TYPES, Endpoint, EndpointChange, NATIVE};
use crate::model::endpoint_url::subscriber_name;
use crate::model::invalid_setting::invalid;
use crate::model::scope::{Scope, Selector};
use crate::store::endpoints::endpoint_rows::{self, EndpointError};
use crate::store::endpoints::event_kinds::{event_kinds, kinds_in_scopes};
use crate::store::endpoints::overlaps::has_overlap;

/// An endpoint's settings, created by [`Outbox::endpoint`](crate::Outbox::endpoint) or
/// [`Outbox::subscriber`](crate::Outbox::subscriber). `store::endpoints::set` offers the less common ones.
#[derive(Clone)]
#[must_use = "call `save` to store the endpoint"]
#[non_exhaustive]
pub struct EndpointBuilder {
    database: Database,
    name: String,
    url: String,
    settings: EndpointChange,
}

impl EndpointBuilder {
    pub(super) fn new(database: Database, name: String, url: String) -> Self {
        Self { database, name, url, settings: EndpointChange::default() }
    }

    /// The customer that the endpoint belongs to, as your application names them. Default: none, or the stored owner.
    ///
    /// Without a [`scope`](Self::scope), a new endpoint gets the events under `OWNER/`. An endpoint of another
    /// owner, or of none, is never updated: its name counts as taken.
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.settings.owner = Some(Some(owner.into()));
        self
    }

    /// The signing secret. Default: a random one, available from [`Endpoint::expose_secret`].
    pub fn secret(mut self, secret: &str) -> Self {
        self.settings.secret = Some(secret.into());
        self
    }

    /// Delivers only events of these types, once each. An empty list is an error. Default: all types.
    ///
    /// A type can be a glob with `*`, `?`, `[a-z]` and `{a,b}`, such as `order.*`. No glob selects surehook's own
    /// events, whose types begin with `surehook.`, and only `*` alone selects Git pushes. `?*` selects every other event.
    pub fn event_types(mut self, types: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.settings.event_types = Some(Some(types.into_iter().map(Into::into).collect()));
        self
    }

    /// Delivers only the events of one aggregate or group. Default: the owner's group, or else [`Scope::All`].
    ///
    /// An owned endpoint cannot have [`Scope::All`], or a scope in the group of another owner.
    ///
    /// An aggregate's id is never a glob. One that looks like a glob is saved, and a warning is logged.
    pub fn scope(mut self, scope: Scope) -> Self {
        if let Scope::Aggregate(id) = &scope
            && Selector::resembles_glob(id)
        {
            let advice = "use Scope::Group for the names below a prefix, or event_types for a glob of types";
            tracing::warn!(
                endpoint = self.name,
                "the aggregate id {id:?} is compared exactly, not as a glob; {advice}"
            );
        }
        self.settings.scope = Some(scope);
        self
    }

    /// Adds a request header. The headers given to one builder replace all stored ones.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.headers.get_or_insert_default().insert(name.into(), value.into());
        self
    }

    /// Allows private and loopback addresses. Default: false. Leave it off for URLs that your users supply.
    pub fn allow_private(mut self, allow: bool) -> Self {
        self.settings.allow_private = Some(allow);
        self
    }

    /// The timeout of one attempt, from 100 ms to 1 hour. Default: 60 s. Connecting may take at most 10 s of it.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout_ms = Some(milliseconds(timeout));
        self
    }

    /// The number of rejected attempts that dead-letters a delivery, from 1 to 1,000. Default: 5, or 11 with an owner.
    ///
    /// An attempt ahead of the retry schedule does not count, such as the extra one a minute after the first failure.
    pub fn max_attempts(mut self, attempts: u16) -> Self {
        self.settings.max_attempts = Some(attempts.into());
        self
    }

    /// Disables the endpoint after it has failed for this long without a success, from a second to a year. Zero means
    /// never. Default: five days if it has an owner, and otherwise never.
    pub fn disable_after(mut self, time: Duration) -> Self {
        let seconds = time.as_secs().max(u64::from(!time.is_zero()));
        self.settings.disable_after_s = Some(Some(i32::try_from(seconds).unwrap_or(i32::MAX)));
        self
    }

    /// Creates the endpoint. If it exists, updates its URL and the given settings, and keeps the rest, including the secret.
    /// Every process may call it at every start.
    ///
    /// Fails without a change if a setting is invalid, or if it would turn an HTTP endpoint into a subscriber or the reverse.
    /// A new endpoint without an owner needs [`event_types`](Self::event_types) if its scope also has Git pushes.
    pub async fn save(self) -> Result<Endpoint, Error> {
        match self.create_or_update().await {
            // Another process created it first.
            Err(EndpointError::NameTaken(_)) => Ok(self.create_or_update().await?),
            result => Ok(result?),
        }
    }

    async fn create_or_update(&self) -> Result<Endpoint, EndpointError> {
        let Self { database, name, url, settings } = self;
        let change = EndpointChange { url: Some(url.clone()), ..settings.clone() };
        let mut session = database.session().await?;
        let transaction = session.transaction().await?;
        let (endpoint, before) = match endpoint_rows::find(&transaction, name).await {
            Ok(stored) if self.declares(&stored) => (endpoint_rows::update(&transaction, name, change).await?, stored),
            Ok(_) => return Err(EndpointError::NameTaken(name.clone())),
            Err(EndpointError::NotFound(_)) => {
                (endpoint_rows::add(&transaction, name, NATIVE, change).await?, Endpoint::default())
            }
            Err(error) => return Err(error),
        };
        let is_newly_undecided = !endpoint.undecided_globs().is_subset(&before.undecided_globs());
        // Without any push, the server's indexes may not exist.
        if is_newly_undecided
            && event_kinds(&transaction).await?.has_pushes
            && kinds_in_scopes(&transaction, &endpoint).await?.has_pushes
        {
            let problem = format!(
                "without them, the endpoint would also receive the pushes to the repositories in its scope; \
                 choose \"{APPLICATION_TYPES}\" for the application's events, \"push\" for pushes, or \"*\" for both"
            );
            return Err(invalid("event_types", problem).into());
        }
        transaction.commit().await?;
        drop(session);
        let is_owned = endpoint.purpose().audience.is_customer();
        if is_owned && matches!(has_overlap(database, endpoint.endpoint_id).await, Ok(Some(true))) {
            tracing::warn!(endpoint = name, "its scope overlaps another owner's, so both can receive the same events");
        }
        Ok(endpoint)
    }

    /// Whether this is the endpoint to update. `find` also matches ids, hence the comparison of names.
    fn declares(&self, stored: &Endpoint) -> bool {
        stored.name == self.name
            && subscriber_name(&stored.url) == subscriber_name(&self.url)
            && self.settings.owner.as_ref().is_none_or(|owner| *owner == stored.owner)
    }
}

/// Omits the URL and headers, which may hold credentials.
impl std::fmt::Debug for EndpointBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EndpointBuilder").field("name", &self.name).finish_non_exhaustive()
    }
}
