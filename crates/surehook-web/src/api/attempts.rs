//! `/attempts`: the live feed of delivery attempts.

use surehook_app::Caller;
use surehook_app::deliveries::feed::{Feed, FeedQuery};

use super::extract::Paged;
use super::{Reply, ok};

define_routes!(list);

/// Poll for new attempts
///
/// Without a cursor, the feed starts now. Pass each response's `cursor` to the next request. Open to repository tokens.
#[utoipa::path(get, path = "/attempts", params(Paged<FeedQuery>), responses((status = 200, body = Feed)))]
async fn list(caller: Caller, Paged(query, page): Paged<FeedQuery>) -> Reply<Feed> {
    ok(caller.attempts(query, page).await?)
}
