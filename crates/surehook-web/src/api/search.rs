//! `/search`: finds events.

use surehook_app::pushes::events::EventView;
use surehook_app::pushes::search::SearchQuery;
use surehook_app::{Caller, Page};

use super::extract::Paged;
use super::{Reply, ok};

define_routes!(events);

/// Find events by commit, branch, tag, type or id
///
/// Open to repository tokens.
#[utoipa::path(get, path = "/search", params(Paged<SearchQuery>), responses((status = 200, body = Page<EventView>)))]
async fn events(caller: Caller, Paged(query, page): Paged<SearchQuery>) -> Reply<Page<EventView>> {
    ok(caller.search(query, page).await?)
}
