//! Lists storages, and forgets lost storages and workers.

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_core::model::alerts::problem::Kind;
use surehook_outbox::store::lanes::worker_records::forget_lost_workers;
use surehook_store::alerts;
use surehook_store::installation::storages::{self, StorageStatus};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::{App, AppError, OpenEnum, WithWarnings};

const ID_PREFIX_CHARS_MIN: usize = 4;

/// Whether a server serves a storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum StorageState {
    Served,
    Unserved,
    Unavailable,
    Forgotten,
}

row_view! {
    /// A data directory that holds repositories.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct StorageView from (storage: &StorageStatus) {
        pub storage_id: Uuid,
        /// The host that last opened it.
        pub node: String = storage.node.clone(),
        /// Its path on that host.
        pub root: String = String::from_utf8_lossy(&storage.root).into_owned(),
        /// `served`, `unserved`, `unavailable` or `forgotten`.
        #[schema(value_type = String)]
        pub status: OpenEnum<StorageState> = OpenEnum::Known(match storage {
            _ if storage.is_served() => StorageState::Served,
            StorageStatus { forgotten_at: Some(_), .. } => StorageState::Forgotten,
            StorageStatus { is_unavailable: true, .. } => StorageState::Unavailable,
            _ => StorageState::Unserved,
        }),
        /// The number of hosted repositories.
        pub hosted: i64,
        /// The number of followed repositories.
        pub followed: i64,
        /// The number of watched repositories.
        pub imported: i64,
    }
}

/// The result of forgetting lost workers.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ForgottenWorkers {
    /// The host and process id of each.
    pub workers: Vec<String>,
}

/// Lists the storages by host, except forgotten ones that are empty.
pub async fn list(app: &App) -> Result<Vec<StorageView>, AppError> {
    let mut views = Vec::from_iter(storages::list(&app.database).await?.iter().map(StorageView::from));
    views.retain(|view| view.status != StorageState::Forgotten || view.hosted + view.followed > 0);
    Ok(views)
}

/// Gives up a storage that no server can serve. `key` is its id, a prefix of that, or its host.
pub async fn forget(app: &App, key: &str) -> Result<WithWarnings<StorageView>, AppError> {
    let storage = find(app, key).await?;
    let view = StorageView::from(&storage);
    if storage.is_served() {
        return Err(AppError::conflict(format!("A server on {} is serving {}.", view.node, view.root)).hint(
            "Only a lost storage can be forgotten. If its server has just failed, try again in 10 seconds. \
             If its disk has, wait for the alert storage_unavailable.",
        ));
    }
    let details = json!({ "node": view.node, "root": view.root });
    app.audited("storage.forget", view.storage_id, details, storages::forget(&app.database, view.storage_id)).await?;
    let mut warnings = Vec::new();
    if storage.has_server {
        warnings.push(format!("restart the server on {}, so that it creates a new storage", view.node).into());
    }
    if storage.imported > 0 {
        warnings.push("its watched repositories were detached, and send no webhooks".into());
    }
    Ok(WithWarnings { value: StorageView { status: StorageState::Forgotten.into(), imported: 0, ..view }, warnings })
}

/// The path and host of a storage, for a message.
pub(crate) async fn location(app: &App, storage_id: Uuid) -> Result<String, AppError> {
    let all = storages::list(&app.database).await?;
    let view = all.iter().find(|storage| storage.storage_id == storage_id).map(StorageView::from);
    Ok(view.map_or_else(|| format!("storage {storage_id}"), |view| format!("{} on {}", view.root, view.node)))
}

async fn find(app: &App, key: &str) -> Result<StorageStatus, AppError> {
    let mut found = storages::list(&app.database).await?;
    found.retain(|storage| {
        let has_id = key.len() >= ID_PREFIX_CHARS_MIN && storage.storage_id.to_string().starts_with(key);
        has_id || (storage.node == key && storage.forgotten_at.is_none())
    });
    let hint = "List the ids with: surehook storage list";
    match (found.pop(), found.is_empty()) {
        (Some(storage), true) => Ok(storage),
        (Some(_), false) => Err(AppError::invalid(format!("{key} matches several storages.")).hint(hint)),
        (None, _) => Err(AppError::not_found(format!("There is no storage {key}.")).hint(hint)),
    }
}

/// Resolves the alerts about workers that will not return. `key` is a host, or the id of a worker.
pub async fn forget_workers(app: &App, key: &str) -> Result<ForgottenWorkers, AppError> {
    let change = async {
        let session = app.database.session().await?;
        let mut workers = Vec::new();
        for (worker_id, node) in forget_lost_workers(&session, key).await? {
            alerts::clear(&session, Kind::WorkerStuck, &worker_id.to_string()).await?;
            workers.push(node);
        }
        if workers.is_empty() {
            return Err(AppError::not_found(format!("No worker of {key} is lost."))
                .hint("A running worker cannot be forgotten. Find the host with: surehook alert list"));
        }
        Ok(ForgottenWorkers { workers })
    };
    app.audited("worker.forget", key, json!({}), change).await
}
