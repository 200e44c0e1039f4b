//! `/me` and `/ids`: identifies the caller, and records with abbreviated ids.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_app::Caller;
use surehook_app::access::Actor;
use surehook_app::lookup::ids::Kind;
use surehook_app::restricted_tokens::owner::LogReader;
use utoipa::ToSchema;
use uuid::Uuid;

use super::extract::Path;
use super::{Reply, ok};

define_routes!(show, resolve);

/// The caller and the server.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct Identity {
    #[serde(flatten)]
    actor: Actor,
    /// The repositories that the token can read. Null for an admin token.
    repositories: Option<Vec<String>>,
    /// The server's version.
    version: String,
    /// The database's current time.
    pub as_of: Timestamp,
}

/// A complete id.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ResolvedId {
    pub id: Uuid,
}

/// Show the token's permissions and the server's time
///
/// Open to repository tokens and owner tokens.
#[utoipa::path(get, path = "/me", responses((status = 200, body = Identity)))]
async fn show(caller: LogReader) -> Reply<Identity> {
    ok(Identity {
        actor: caller.actor().clone(),
        repositories: caller.repositories().map(<[String]>::to_vec),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        as_of: caller.now().await?,
    })
}

/// Find the only id that begins with a prefix
#[utoipa::path(get, path = "/ids/{kind}/{prefix}", params(("kind" = inline(Kind), Path), ("prefix" = String, Path)),
    responses((status = 200, body = ResolvedId)))]
async fn resolve(caller: Caller, Path((kind, prefix)): Path<(Kind, String)>) -> Reply<ResolvedId> {
    ok(ResolvedId { id: caller.resolve_id(kind, &prefix).await? })
}
