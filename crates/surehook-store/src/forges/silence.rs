//! The evidence that a connection's webhook has gone silent: changes that it should have reported, and did not.
//!
//! A change counts only if the webhook has reported that topic before, and a server was listening at the time.

use jiff::Timestamp;
use surehook_forge::Profile;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use super::hints::UNCHANGED_AT;

/// This many unreported changes since the last webhook of a connection, or of one repository, are a silence.
pub(super) const UNREPORTED_MIN: i64 = 3;
const STORED_PER_REPOSITORY_MAX: i64 = 10;

/// A kind of change to which a webhook can subscribe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum HookTopic {
    DefaultBranch,
    /// A webhook's branch filter often leaves these out.
    OtherBranch,
    PullRequest,
}

/// Records that a server accepts webhooks. After an interruption, it discards the changes whose webhooks that may have
/// refused.
pub async fn listen(client: &impl Sql, was_interrupted: bool) -> Result<(), DatabaseError> {
    statement!(RECORD_LISTENING = include_str!("sql/silence_listen.sql"));
    client.run(&RECORD_LISTENING, &[&was_interrupted]).await.map(drop)
}

/// Expects webhooks for these topics from now on.
pub async fn expect(client: &impl Sql, connection_id: Uuid, topics: &[HookTopic]) -> Result<(), DatabaseError> {
    statement!(
        EXPECT_TOPICS = "
        INSERT INTO forge_listeners AS l (connection_id, topics)
        SELECT $1::uuid, $2::text[]
         WHERE NOT EXISTS (SELECT FROM forge_listeners WHERE connection_id = $1 AND topics @> $2)
            ON CONFLICT (connection_id) DO UPDATE SET topics = ARRAY(SELECT DISTINCT unnest(l.topics || $2))"
    );
    client.run(&EXPECT_TOPICS, &[&connection_id, &names(topics)]).await.map(drop)
}

/// Expects no webhooks until one arrives again.
pub async fn reset(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        RESET_TOPICS = "
        WITH discarded AS (DELETE FROM forge_unreported_changes WHERE connection_id = $1)
        UPDATE forge_listeners SET topics = '{}' WHERE connection_id = $1"
    );
    client.run(&RESET_TOPICS, &[&connection_id]).await.map(drop)
}

/// Discards the evidence that a webhook for the repository `upstream_id` refutes. `previous_at` is the time of the
/// connection's previous webhook.
///
/// Repositories that have had webhooks may have their own, so their evidence stays. The exception is the end of a
/// silence of the whole connection, unless it is on GitLab, where project webhooks are common and fail one by one.
pub async fn refute(
    client: &impl Sql,
    connection_id: Uuid,
    upstream_id: Option<i64>,
    previous_at: Option<Timestamp>,
) -> Result<(), DatabaseError> {
    statement!(
        DELETE_REFUTED = "
        DELETE FROM forge_unreported_changes AS u
         WHERE connection_id = $1
           AND (upstream_id = $2
                OR NOT EXISTS (SELECT FROM remotes AS m
                                WHERE m.connection_id = $1 AND m.upstream_id = u.upstream_id
                                  AND m.last_hook_at IS NOT NULL)
                OR (SELECT count(*) >= $4 FROM forge_unreported_changes AS s JOIN forges AS f USING (connection_id)
                     WHERE f.connection_id = $1 AND f.kind <> ALL($5) AND s.found_at > $3))"
    );
    let per_repository = Profile::kinds_with(|profile| profile.hooks.is_often_per_repository);
    client
        .run(&DELETE_REFUTED, &[&connection_id, &upstream_id, &previous_at, &UNREPORTED_MIN, &per_repository])
        .await
        .map(drop)
}

/// Records the branch updates that a poll of a mirror has found, unless a webhook has triggered that poll. Call it
/// before the poll itself is recorded.
pub async fn record_polled(client: &impl Sql, repository_id: Uuid, topics: &[HookTopic]) -> Result<(), DatabaseError> {
    statement!(RECORD_POLLED = include_str!("sql/silence_record_polled.sql"), UNCHANGED_AT);
    client.run(&RECORD_POLLED, &[&repository_id, &names(topics), &STORED_PER_REPOSITORY_MAX]).await.map(drop)
}

/// Records the change of a pull request that a comparison has found, unless its repository has had a webhook since.
pub async fn record_compared(
    client: &impl Sql,
    repository_id: Uuid,
    changed_at: Timestamp,
) -> Result<(), DatabaseError> {
    statement!(
        RECORD_COMPARED = "
        INSERT INTO forge_unreported_changes (connection_id, upstream_id, found_at)
        SELECT connection_id, m.upstream_id, $2::timestamptz
          FROM remotes AS m JOIN forge_listeners AS l USING (connection_id)
         WHERE m.repository_id = $1 AND 'pull_request' = ANY (l.topics)
           AND greatest(l.listening_since, m.last_hook_at) < $2 AND l.listening_until > now() - interval '30 seconds'
           AND (SELECT count(*) FROM forge_unreported_changes AS u
                 WHERE u.connection_id = m.connection_id AND u.upstream_id = m.upstream_id) < $3"
    );
    client.run(&RECORD_COMPARED, &[&repository_id, &changed_at, &STORED_PER_REPOSITORY_MAX]).await.map(drop)
}

/// The names of the repositories for which the webhook is silent.
pub async fn repositories(client: &impl Sql, connection_id: Uuid) -> Result<Vec<String>, DatabaseError> {
    statement!(LIST_SILENT_REPOSITORIES = include_str!("sql/silence_repositories.sql"));
    client.fetch_column(&LIST_SILENT_REPOSITORIES, &[&connection_id, &UNREPORTED_MIN]).await
}

fn names(topics: &[HookTopic]) -> Vec<&'static str> {
    topics.iter().map(|topic| (*topic).into()).collect()
}
