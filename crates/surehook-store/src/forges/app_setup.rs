//! The column `forge_access.app_setup`, and what the endpoints of a connection's repositories need from its app.

use surehook_forge::AppSetup;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// `None` until a listing has read the settings of this app.
pub async fn find(client: &impl Sql, connection_id: Uuid, app_id: i64) -> Result<Option<AppSetup>, DatabaseError> {
    statement!(
        FIND_APP_SETUP = "
        SELECT (SELECT app_setup::text FROM forge_access
                 WHERE connection_id = $1 AND app_setup -> 'app_id' = to_jsonb($2::bigint))"
    );
    let json: Option<String> = client.fetch_value(&FIND_APP_SETUP, &[&connection_id, &app_id]).await?;
    Ok(json.and_then(|json| serde_json::from_str(&json).ok()))
}

pub async fn save(client: &impl Sql, connection_id: Uuid, setup: &AppSetup) -> Result<(), DatabaseError> {
    statement!(
        SAVE_APP_SETUP = "
        INSERT INTO forge_access AS a (connection_id, app_setup)
        SELECT connection_id, $2::text::jsonb FROM forges WHERE connection_id = $1
            ON CONFLICT (connection_id) DO UPDATE SET app_setup = excluded.app_setup
         WHERE a.app_setup IS DISTINCT FROM excluded.app_setup"
    );
    let json = serde_json::json!(setup).to_string();
    client.run(&SAVE_APP_SETUP, &[&connection_id, &json]).await.map(drop)
}

/// Whether an endpoint gets an event of one of these types from one of the connection's repositories.
/// `among` limits the endpoints.
pub async fn has_subscriber(
    client: &impl Sql,
    connection_id: Uuid,
    event_types: &[&str],
    among: Option<&[Uuid]>,
) -> Result<bool, DatabaseError> {
    statement!(
        HAS_SUBSCRIBER = "
        SELECT EXISTS (
            SELECT FROM remotes AS m
              JOIN repositories AS r USING (repository_id)
             CROSS JOIN unnest($2::text[]) AS given (event_type)
             CROSS JOIN outbox_matching_endpoints(given.event_type, r.repository_id::text, r.name) AS e
             WHERE m.connection_id = $1 AND m.stopped IS NULL AND ($3::uuid[] IS NULL OR e.endpoint_id = ANY ($3)))"
    );
    client.fetch_value(&HAS_SUBSCRIBER, &[&connection_id, &event_types, &among]).await
}
