//! Validates a new endpoint without keeping it.

use surehook_capture::routing::{Routing, configure};
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::message::Warning;
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::store::endpoints::endpoint_rows;
use surehook_store::endpoints::build_policies;

use super::{CreateEndpoint, deploying, owned};
use crate::{App, AppError};

/// The endpoint as [`super::create`] would store it, with its policy, its routing and warnings. It may be a stored
/// endpoint, so the caller applies [`deploying::require_refs`].
pub(crate) async fn preview(
    app: &App,
    request: &CreateEndpoint,
) -> Result<(Endpoint, BuildPolicy, Routing, Vec<Warning>), AppError> {
    let mut routing = request.settings.routing(Routing::default())?;
    let format = request.format(&routing)?;
    let change = request.change(app, format).await?;
    // A transaction that is rolled back applies every check, including the table's constraints.
    let mut session = app.database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = endpoint_rows::add(&transaction, &request.name, format.as_str(), change).await?;
    let policy = build_policies::update(&transaction, endpoint.endpoint_id, request.settings.policy_change()?).await?;
    deploying::check(&endpoint)?;
    deploying::skip_deletions_by_default(&mut routing, &request.settings, &endpoint, None);
    let mut warnings = configure::save(&transaction, &endpoint, &policy, &routing).await?;
    warnings.extend(owned::ci_warning(&endpoint, &policy));
    warnings.extend(owned::missing_builds_warning(&endpoint, &policy));
    transaction.rollback().await?;
    Ok((endpoint, policy, routing, warnings))
}
