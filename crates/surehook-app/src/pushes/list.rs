//! Lists pushes and pull requests, and describes them as their authors know them.

use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_store::pushes::list::{self, PushKey};

use super::events::{self, EventQuery, EventView};
use super::labels::parse_commit;
use crate::builds::sql::pull_request_changes;
use crate::lookup::filters;
use crate::{App, AppError, Page, PageRequest, time};

/// Lists the events that are pushes or new heads of pull requests, newest first. A filter by ref finds only pushes.
pub async fn list(app: &App, query: EventQuery, page: PageRequest) -> Result<Page<EventView>, AppError> {
    if query.commit.is_some() || query.ref_name.is_some() {
        return search(app, query, page).await;
    }
    let repository_ids = filters::aggregate_ids(app, query.repository, None).await?;
    let (since, until) = time::range(app, query.since, query.until).await?;
    let after = page.after()?.or(until.map(PushKey::before));
    let mut keys = list::keys(&app.database, repository_ids.as_deref(), after.as_ref(), page.rows_to_read()).await?;
    keys.retain(|key| Some(key.created_at) >= since);
    let Page { items: ids, next_cursor } = page.page(keys, PushKey::clone).map(|key| key.event_id);
    Ok(Page { items: events::with_ids(app, &ids).await?, next_cursor })
}

/// The first page for a commit also has the pull requests whose head it is or was.
async fn search(app: &App, query: EventQuery, page: PageRequest) -> Result<Page<EventView>, AppError> {
    let mut found = Box::pin(events::list(app, EventQuery { outcomes: true, ..query.clone() }, page.clone())).await?;
    found.items.retain(|event| event.event_type == EVENT_TYPE);
    if let (Some(commit), None, None) = (&query.commit, &query.ref_name, &page.cursor) {
        let commit = parse_commit(commit)?;
        let ids = filters::aggregate_ids(app, query.repository, None).await?;
        let (since, until) = time::range(app, query.since, query.until).await?;
        let mut heads =
            pull_request_changes::of_commit(&app.database, &commit, ids.as_deref(), page.limit.into()).await?;
        heads.retain(|head| Some(head.pushed_at) >= since && until.is_none_or(|until| head.pushed_at < until));
        let event_ids = Vec::from_iter(heads.iter().map(|head| head.event_id));
        found.items.extend(events::with_ids(app, &event_ids).await?);
    }
    found.items.sort_by_key(|event| std::cmp::Reverse((event.created_at, event.push.sequence)));
    Ok(found)
}
