//! The table `public_urls`: the addresses that have led to this installation, and whether they still do.

use surehook_core::model::alerts::problem::Cause;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};
use uuid::Uuid;

/// The `public_url` that a server has now, and that has led to this installation.
pub struct PublicUrl {
    pub url: String,
    /// The machine of the server that checks it.
    pub node: String,
    pub failure: Option<Cause>,
}

pub async fn save_success(database: &Database, storage_id: Uuid, url: &str) -> Result<(), DatabaseError> {
    statement!(
        SAVE_SUCCESS = "
        INSERT INTO public_urls (storage_id, url)
        SELECT storage_id, $2 FROM storages
         WHERE storage_id = $1
           AND NOT EXISTS (SELECT FROM public_urls WHERE storage_id = $1 AND url = $2 AND failure_cause IS NULL)
            ON CONFLICT (storage_id, url) DO UPDATE SET failure_cause = NULL"
    );
    database.session().await?.run(&SAVE_SUCCESS, &[&storage_id, &url]).await.map(drop)
}

/// Does nothing for a URL that has never led here. Returns whether anything has changed.
pub async fn save_failure(
    database: &Database,
    storage_id: Uuid,
    url: &str,
    cause: Cause,
) -> Result<bool, DatabaseError> {
    statement!(
        SAVE_FAILURE = "
        UPDATE public_urls SET failure_cause = $3
         WHERE storage_id = $1 AND url = $2 AND failure_cause IS DISTINCT FROM $3"
    );
    Ok(database.session().await?.run(&SAVE_FAILURE, &[&storage_id, &url, &cause.to_string()]).await? > 0)
}

/// One row for each URL. If several servers share it, a failure comes first.
pub async fn list(database: &Database) -> Result<Vec<PublicUrl>, DatabaseError> {
    statement!(
        LIST_PUBLIC_URLS = "
        SELECT DISTINCT ON (u.url) u.url, s.node, u.failure_cause
          FROM public_urls AS u JOIN storages AS s ON s.storage_id = u.storage_id AND s.public_url = u.url
         WHERE s.forgotten_at IS NULL
         ORDER BY u.url, u.failure_cause IS NULL, s.node"
    );
    let mut urls = Vec::new();
    for row in database.session().await?.fetch_all(&LIST_PUBLIC_URLS, &[]).await? {
        let failure = row.try_get::<_, Option<&str>>("failure_cause")?.map(Cause::parse);
        urls.push(PublicUrl { url: row.try_get("url")?, node: row.try_get("node")?, failure });
    }
    Ok(urls)
}
