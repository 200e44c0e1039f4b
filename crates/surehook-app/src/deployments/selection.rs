//! Checks that an endpoint still selects a push. Days can pass between the routing of a push and its request, and the
//! endpoint may have another URL by then.

use surehook_capture::routing::check_selected;
use surehook_core::model::pushes::payload::PushEvent;
use surehook_outbox::store::publishing::routing;
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::sql;

/// Why the endpoint may not get this push, whatever its build says, and even with force. `None` if it is selected.
pub(super) async fn exclusion(
    database: &Database,
    endpoint_id: Uuid,
    push: &PushEvent,
) -> Result<Option<String>, DatabaseError> {
    let session = database.session().await?;
    let repository = sql::repository_selection(&session, endpoint_id, push).await?;
    if repository.is_removed {
        return Ok(Some("its repository was deleted or detached".into()));
    }
    // The body names the other repository, whose newer commit the hook may already have.
    if repository.has_lost_name {
        return Ok(Some(format!("another repository now has the name {}", push.repository.name)));
    }
    if !repository.is_in_scope {
        return Ok(Some("the endpoint no longer selects its repository".into()));
    }

    let subscription = routing::subscription(&session, endpoint_id).await?;
    Ok(check_selected(&subscription, push).err())
}
