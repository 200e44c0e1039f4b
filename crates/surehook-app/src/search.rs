//! Finds events from one search term.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use surehook_outbox::store::history;
use surehook_store::push_search::{self, PushFilter};
use utoipa::ToSchema;

use super::events::{self, EventView};
use super::ids::Prefix;
use super::pushes::parse_commit;
use super::{App, AppError, Page, PageRequest, filters};

/// Published events have time-based ids, so a shorter prefix could match most of them.
const ID_DIGITS_MIN: usize = 8;

/// A search of all stored events.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SearchQuery {
    /// A branch, a tag, a commit id (at least 7 digits), or the id of an event or delivery (at least 8 digits).
    pub q: String,
}

/// Lists the events that match any reading of the term, newest first.
pub(crate) async fn events(app: &App, query: SearchQuery, page: PageRequest) -> Result<Page<EventView>, AppError> {
    let term = query.q.trim();
    if term.is_empty() {
        return Err(AppError::invalid("The search term is empty.").hint("Give a commit, a branch, a tag or an id."));
    }
    let selection = events::selection(filters::aggregate_ids(app, None, None).await?, &page)?;
    let by_ref = PushFilter { ref_name: Some(term.into()), ..PushFilter::default() };
    let mut keys = push_search::keys(&app.database, &by_ref, &selection).await?;
    if let Ok(commit) = parse_commit(term) {
        let by_commit = PushFilter { commit: Some(commit), ..PushFilter::default() };
        keys.extend(push_search::keys(&app.database, &by_commit, &selection).await?);
    }
    if let Some(id) =
        Prefix::parse(term).filter(|_| term.bytes().filter(u8::is_ascii_hexdigit).count() >= ID_DIGITS_MIN)
    {
        keys.extend(history::event_keys_by_id(&app.database, &selection, id.first, id.last).await?);
    }
    keys.sort_unstable_by_key(|&(created_at, event_id)| (Reverse(created_at), event_id));
    keys.dedup();
    events::read_page(app, keys, &page).await
}
