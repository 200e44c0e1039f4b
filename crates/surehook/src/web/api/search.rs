//! `/search`: finds events.

use super::extract::Paged;
use super::{Reply, ok};
use crate::app::events::EventView;
use crate::app::search::SearchQuery;
use crate::app::{Caller, Page};

define_routes!(events);

/// Find events by commit, branch, tag or id
///
/// Open to repository tokens.
#[utoipa::path(get, path = "/search", params(Paged<SearchQuery>), responses((status = 200, body = Page<EventView>)))]
async fn events(caller: Caller, Paged(query, page): Paged<SearchQuery>) -> Reply<Page<EventView>> {
    ok(caller.search(query, page).await?)
}
