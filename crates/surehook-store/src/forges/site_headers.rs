//! The column `forges.site_headers`: the headers by which a forge names its installation in each webhook.

use surehook_core::model::forges::ForgeKind;
use surehook_forge::hooks::SiteHeaders;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// The headers of a connection of this kind. `id` is that of the connection, or of one of its repositories.
/// Empty if there is no such connection.
pub async fn find(client: &impl Sql, kind: ForgeKind, id: Uuid) -> Result<SiteHeaders, DatabaseError> {
    statement!(
        FIND_SITE_HEADERS = "
        SELECT header.key, header.value FROM forges AS f, jsonb_each_text(f.site_headers) AS header
         WHERE f.kind = $1
           AND f.connection_id = coalesce((SELECT connection_id FROM remotes WHERE repository_id = $2), $2)"
    );
    let mut headers = SiteHeaders::new();
    for row in client.fetch_all(&FIND_SITE_HEADERS, &[&kind.as_str(), &id]).await? {
        headers.insert(row.try_get("key")?, row.try_get("value")?);
    }
    Ok(headers)
}
