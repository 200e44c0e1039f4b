//! Checks that Git can fetch from a new connection, whose listing has used only the forge's API.

use std::time::Duration;

use surehook_core::message;
use surehook_core::model::message::Warning;
use surehook_store::forges::{members, remotes as remote_rows};
use uuid::Uuid;

use super::remotes;
use crate::{App, AppError};

/// The hook's secret is not shown until the probe has ended.
const PROBE_TIME_MAX: Duration = Duration::from_secs(10);

/// Lists the refs of the repository that will be fetched first. `None` if that works, or if the result is unknown.
pub(super) async fn warning(app: &App, connection_id: Uuid) -> Option<Warning> {
    tokio::time::timeout(PROBE_TIME_MAX, probe(app, connection_id)).await.ok()?.ok()?
}

async fn probe(app: &App, connection_id: Uuid) -> Result<Option<Warning>, AppError> {
    let session = app.database.session().await?;
    let mut all = members::of(&session, &[connection_id]).await?;
    all.retain(|member| member.stopped.is_none());
    let Some(first) = all.iter().min_by_key(|member| member.next_poll_at) else { return Ok(None) };
    let Some(remote) = remote_rows::find(&session, first.repository_id).await? else { return Ok(None) };
    drop(session);

    let failure = remotes::poller(app).await?.probe(&remote).await.err();
    Ok(failure.filter(|error| !error.is_rate_limited).map(|error| {
        Warning::from(message![
            format!("the forge's API works, but Git cannot fetch {}: ", remote.settings.url.as_str()),
            error.message,
            ". A repository's pushes are neither sent nor watched until it is fetched. Check that the forge serves Git \
             over HTTP, and that the token or app can read code"
        ])
    }))
}
