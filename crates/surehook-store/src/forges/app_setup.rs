//! The column `forge_access.app_setup`, and what the endpoints of a connection's repositories need from its app.

use surehook_core::model::forge::ForgeKind;
use surehook_forge::{AppSetup, Profile};
use surehook_outbox::store::{DatabaseError, Sql};
use uuid::Uuid;

/// `None` until a listing has read the settings of this app.
pub async fn find(client: &impl Sql, connection_id: Uuid, app_id: i64) -> Result<Option<AppSetup>, DatabaseError> {
    let sql = "
        SELECT (SELECT app_setup::text FROM forge_access
                 WHERE connection_id = $1 AND app_setup -> 'app_id' = to_jsonb($2::bigint))";
    let json: Option<String> = client.query_one(sql, &[&connection_id, &app_id]).await?.try_get(0)?;
    Ok(json.and_then(|json| serde_json::from_str(&json).ok()))
}

pub async fn save(client: &impl Sql, connection_id: Uuid, setup: &AppSetup) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO forge_access AS a (connection_id, app_setup)
        SELECT connection_id, $2::text::jsonb FROM forges WHERE connection_id = $1
            ON CONFLICT (connection_id) DO UPDATE SET app_setup = excluded.app_setup
         WHERE a.app_setup IS DISTINCT FROM excluded.app_setup";
    let json = serde_json::json!(setup).to_string();
    client.execute(sql, &[&connection_id, &json]).await.map(drop)
}

/// The forge's events that an endpoint names for one of the connection's repositories, other than pushes.
pub async fn selected_events(
    client: &impl Sql,
    connection_id: Uuid,
    kind: ForgeKind,
) -> Result<Vec<String>, DatabaseError> {
    let sql = "
        WITH named AS MATERIALIZED (
            SELECT DISTINCT event, 'surehook.relay.' || format || '.' || event AS event_type
              FROM endpoints, unnest(event_types) AS event
             WHERE format = $2 AND state <> 'removed' AND event = ANY ($3))
        SELECT event FROM named
         WHERE EXISTS (SELECT FROM remotes AS m
                         JOIN repositories AS r USING (repository_id)
                        CROSS JOIN outbox_matching_endpoints(named.event_type, r.repository_id::text, r.name)
                        WHERE m.connection_id = $1 AND m.stopped IS NULL)";
    let known = Vec::from_iter(Profile::of(kind).hooks.relayed_events().chain(["create", "delete"]));
    let rows = client.query(sql, &[&connection_id, &kind.as_str(), &known]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Whether an endpoint with a build deadline gets the pushes or pull requests of one of the connection's repositories.
pub async fn expects_builds(
    client: &impl Sql,
    connection_id: Uuid,
    pull_request_type: &str,
) -> Result<bool, DatabaseError> {
    // The first condition saves matching every repository in an installation without deadlines.
    let sql = "
        WITH expecting AS (SELECT endpoint_id FROM endpoints WHERE expect_status IS NOT NULL AND state <> 'removed')
        SELECT EXISTS (SELECT FROM expecting) AND EXISTS (
            SELECT FROM remotes AS m
              JOIN repositories AS r USING (repository_id)
             CROSS JOIN unnest(ARRAY['RepositoryPushed', $2::text]) AS built (event_type)
             CROSS JOIN outbox_matching_endpoints(built.event_type, r.repository_id::text, r.name) AS e
             WHERE m.connection_id = $1 AND m.stopped IS NULL
               AND e.endpoint_id IN (SELECT endpoint_id FROM expecting))";
    Ok(client.query_one(sql, &[&connection_id, &pull_request_type]).await?.try_get(0)?)
}
