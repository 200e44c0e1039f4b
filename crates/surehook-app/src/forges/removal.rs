//! Finds the receivers that get no webhooks at all once a connection is removed.

use std::collections::BTreeSet;

use surehook_capture::payload::formats::Format;
use surehook_capture::payload::relayed::Relayed;
use surehook_core::model::message::Warning;
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointColumns};
use surehook_store::forges::{Forge, comparisons};

use crate::wording::abridged;
use crate::{App, AppError};

/// Further endpoints are only counted.
const NAMED_MAX: usize = 10;

/// With `--send always`, the CI's own webhook is turned off, so the builds stop with the connection. Call this while
/// the connection still has its repositories.
pub(super) async fn stopped_builds_warning(app: &App, forge: &Forge) -> Result<Option<Warning>, AppError> {
    let mut names = always_sending_endpoints(app, forge).await?;
    if names.is_empty() {
        return Ok(None);
    }

    names.sort();

    let text = format!(
        "These endpoints got every webhook from this connection: {}. If one is a CI server, turn its own webhook back \
         on in the forge, or its builds stop.",
        abridged(names, NAMED_MAX).join(", ")
    );
    Ok(Some(text.into()))
}

/// The names of the endpoints that are sent all pushes or pull requests of the connection, and may start builds.
pub(crate) async fn always_sending_endpoints(app: &App, forge: &Forge) -> Result<Vec<String>, AppError> {
    let pull_request_type = Relayed::pull_request(forge.settings.kind).event_type();
    let mut ids = BTreeSet::new();
    for event_type in [EVENT_TYPE, pull_request_type.as_str()] {
        let session = app.database.session().await?;
        let repositories = comparisons::repositories(&session, forge.connection_id, event_type).await?;
        ids.extend(repositories.into_iter().flat_map(|repository| repository.endpoint_ids));
    }

    let ids = Vec::from_iter(ids);
    let mut names = Vec::new();
    for batch in endpoint_lists::batches(&app.database, &ids, false).await? {
        for endpoint in batch.read(&app.database, EndpointColumns::Subscription).await? {
            let is_chat = Format::parse(&endpoint.format) == Some(Format::Slack);
            if !endpoint.purpose().duty.leaves_to_forge() && !is_chat {
                names.push(endpoint.name);
            }
        }
    }
    Ok(names)
}
