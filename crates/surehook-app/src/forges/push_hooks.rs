//! Stores a forge's webhook about a ref update, and what it shows about its repository and its subscriptions.

use surehook_forge::hooks::{PushedBranch, ReceivedHook};
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::forges::reports::{self, NewReport, UpstreamKey};
use surehook_store::forges::silence::{self, HookTopic};
use surehook_store::forges::{self, Forge, identities};
use uuid::Uuid;

use super::relay_target::Target;

/// A webhook that has sent a push can be expected to report more of them.
pub(super) async fn expect_more(
    client: &impl Sql,
    connection_id: Uuid,
    branch: PushedBranch,
) -> Result<(), DatabaseError> {
    let topics: &[HookTopic] = match branch {
        PushedBranch::Default => &[HookTopic::DefaultBranch],
        PushedBranch::Other => &[HookTopic::DefaultBranch, HookTopic::OtherBranch],
    };
    silence::expect(client, connection_id, topics).await
}

/// Stores the report. `is_identified` says that the webhook is known to be about the repository of the mirror.
pub(super) async fn store(
    client: &impl Sql,
    forge: &Forge,
    target: &Target,
    request: &ReceivedHook<'_>,
    body: &[u8],
    is_identified: bool,
) -> Result<(), DatabaseError> {
    let Some(push) = &request.push else { return Ok(()) };
    let body = request.claims(body).map(|claims| (body, claims));
    if let Some(repository_id) = target.repository_id {
        identities::save_facts(client, repository_id, &request.repository_facts()).await?;
    }
    let report = NewReport { kind: request.report_kind(), push, is_identified, body };
    reports::insert(client, target.key(forge), &report).await
}

/// Makes the repository's poll due, or a listing if it has no mirror. Call it after the report is committed.
pub(super) async fn trigger_poll(client: &impl Sql, key: UpstreamKey) -> Result<(), DatabaseError> {
    if !forges::signal_repository(client, key.connection_id, key.upstream_id).await? {
        forges::signal(client, key.connection_id).await?;
    }
    Ok(())
}
