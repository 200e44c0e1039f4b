//! The evidence that a connection's webhook has gone silent: changes that it should have reported, and did not.
//!
//! A change counts only if the webhook has reported that topic before, and a server was listening at the time.

use jiff::Timestamp;
use surehook_forge::Profile;
use surehook_outbox::store::{DatabaseError, Sql};
use uuid::Uuid;

use super::hints;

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
    let sql = "
        WITH discarded AS (
            DELETE FROM forge_unreported_changes AS u USING forge_listeners AS l
             WHERE u.connection_id = l.connection_id AND ($1 OR l.listening_until < now() - interval '30 seconds')
               AND u.found_at > l.listening_until - interval '10 seconds')
        INSERT INTO forge_listeners AS l (connection_id, listening_until)
        SELECT connection_id, now() FROM forges ORDER BY connection_id
            ON CONFLICT (connection_id) DO UPDATE
           SET listening_until = now(),
               listening_since = CASE WHEN $1 OR l.listening_until < now() - interval '30 seconds'
                                      THEN now() ELSE l.listening_since END";
    client.execute(sql, &[&was_interrupted]).await.map(drop)
}

/// Expects webhooks for these topics from now on.
pub async fn expect(client: &impl Sql, connection_id: Uuid, topics: &[HookTopic]) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO forge_listeners AS l (connection_id, topics)
        SELECT $1::uuid, $2::text[] WHERE NOT EXISTS (SELECT FROM forge_listeners WHERE connection_id = $1 AND topics @> $2)
            ON CONFLICT (connection_id) DO UPDATE SET topics = ARRAY(SELECT DISTINCT unnest(l.topics || $2))";
    client.execute(sql, &[&connection_id, &names(topics)]).await.map(drop)
}

/// Expects no webhooks until one arrives again.
pub async fn reset(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    let sql = "WITH discarded AS (DELETE FROM forge_unreported_changes WHERE connection_id = $1)
               UPDATE forge_listeners SET topics = '{}' WHERE connection_id = $1";
    client.execute(sql, &[&connection_id]).await.map(drop)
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
    let sql = "
        DELETE FROM forge_unreported_changes AS u
         WHERE connection_id = $1
           AND (upstream_id = $2
                OR NOT EXISTS (SELECT FROM remotes AS m
                                WHERE m.connection_id = $1 AND m.upstream_id = u.upstream_id AND m.last_hook_at IS NOT NULL)
                OR (SELECT count(*) >= $4 FROM forge_unreported_changes AS s JOIN forges AS f USING (connection_id)
                     WHERE f.connection_id = $1 AND f.kind <> ALL($5) AND s.found_at > $3))";
    let per_repository = Profile::kinds_with(|profile| profile.hooks.is_often_per_repository);
    client.execute(sql, &[&connection_id, &upstream_id, &previous_at, &UNREPORTED_MIN, &per_repository]).await.map(drop)
}

/// Records the branch updates that a poll of a mirror has found, unless a webhook has triggered that poll. Call it
/// before the poll itself is recorded.
///
/// A slow sweep can find a change that preceded the connection's last webhook. It is dated back, so that it is no
/// evidence that the webhook has gone silent since.
pub async fn record_polled(client: &impl Sql, repository_id: Uuid, topics: &[HookTopic]) -> Result<(), DatabaseError> {
    let unchanged_at = hints::unchanged_at();
    let sql = format!("
        INSERT INTO forge_unreported_changes (connection_id, upstream_id, found_at)
        SELECT connection_id, m.upstream_id,
               CASE WHEN m.unchanged_at < least(c.last_hook_at, now() - interval '10 minutes') THEN m.unchanged_at ELSE now() END
          FROM (SELECT m.repository_id, m.connection_id, m.upstream_id, m.signals, m.failures, {unchanged_at} AS unchanged_at
                  FROM remotes AS m) AS m
               JOIN forge_listeners AS l USING (connection_id) JOIN forges AS c USING (connection_id),
               unnest($2::text[]) AS topic
         WHERE m.repository_id = $1 AND m.signals = 0 AND m.failures = 0 AND topic = ANY (l.topics)
           AND l.listening_since < m.unchanged_at AND l.listening_until > now() - interval '30 seconds'
           AND (SELECT count(*) FROM forge_unreported_changes AS u
                 WHERE u.connection_id = m.connection_id AND u.upstream_id = m.upstream_id) < $3");
    client.execute(&sql, &[&repository_id, &names(topics), &STORED_PER_REPOSITORY_MAX]).await.map(drop)
}

/// Records the change of a pull request that a comparison has found, unless its repository has had a webhook since.
pub async fn record_compared(
    client: &impl Sql,
    repository_id: Uuid,
    changed_at: Timestamp,
) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO forge_unreported_changes (connection_id, upstream_id, found_at)
        SELECT connection_id, m.upstream_id, $2::timestamptz
          FROM remotes AS m JOIN forge_listeners AS l USING (connection_id)
         WHERE m.repository_id = $1 AND 'pull_request' = ANY (l.topics)
           AND greatest(l.listening_since, m.last_hook_at) < $2 AND l.listening_until > now() - interval '30 seconds'
           AND (SELECT count(*) FROM forge_unreported_changes AS u
                 WHERE u.connection_id = m.connection_id AND u.upstream_id = m.upstream_id) < $3";
    client.execute(sql, &[&repository_id, &changed_at, &STORED_PER_REPOSITORY_MAX]).await.map(drop)
}

/// The names of the repositories for which the webhook is silent. A change counts after one poll interval, between 10
/// and 60 seconds, because its webhook may be in flight.
pub async fn repositories(client: &impl Sql, connection_id: Uuid) -> Result<Vec<String>, DatabaseError> {
    let sql = "
        WITH counted AS (
            SELECT r.name, count(*) AS changes, count(*) FILTER (WHERE u.found_at > f.last_hook_at) AS since_last_hook
              FROM forge_unreported_changes AS u
              JOIN remotes AS m USING (connection_id, upstream_id)
              JOIN forges AS f USING (connection_id)
              JOIN repositories AS r USING (repository_id)
             WHERE connection_id = $1 AND m.stopped IS NULL
               AND u.found_at < now() - make_interval(secs => least(greatest(f.interval_s, 10), 60))
             GROUP BY r.name)
        SELECT name FROM counted
         WHERE changes >= $2 OR (since_last_hook > 0 AND (SELECT sum(since_last_hook)::bigint FROM counted) >= $2)
         ORDER BY name";
    client.query(sql, &[&connection_id, &UNREPORTED_MIN]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

fn names(topics: &[HookTopic]) -> Vec<&'static str> {
    topics.iter().map(|topic| (*topic).into()).collect()
}
