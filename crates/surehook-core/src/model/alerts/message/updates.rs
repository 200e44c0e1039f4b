//! The updates of a page, which chats and pagers get between its trigger and its resolve.

use super::{Content, Origin, RenderedAlert, bytes, native, pagerduty};
use crate::model::alerts::problem::page::{PageMessage, PageUpdate, UpdateTopic};
use crate::model::alerts::{Alert, UPDATE_EVENT};
use crate::model::wording::count;

/// For PagerDuty, an update is another trigger with the key of its page, which adds it to the incident's log.
pub fn render(update: &PageUpdate, origin: &Origin) -> RenderedAlert {
    let page = &update.page;
    match &update.topic {
        UpdateTopic::DeadLetters(letters) => {
            let alert = Alert { alert_id: page.alert.alert_id, ..letters.alert.clone() };
            let message = PageMessage { alert, dedup_key: page.dedup_key.clone(), ..PageMessage::clone(letters) };
            bodies(&Content::new(&message, origin))
        }
        UpdateTopic::MissedPages(number) => {
            let alerts = count(*number, "alert", "alerts");
            let title = format!("Endpoint {} missed {alerts} that came and went", page.alert.name);
            let alert = Alert { details: title.clone(), resolved_at: None, ..page.alert.clone() };
            let message = PageMessage { alert, ..page.clone() };
            let advice = vec!["List the latest alerts: surehook alert list --all".to_owned()];
            bodies(&Content { title, advice, ..Content::new(&message, origin) })
        }
    }
}

fn bodies(content: &Content<'_>) -> RenderedAlert {
    let mut body = native::page(content);
    body["event_type"] = UPDATE_EVENT.into();
    RenderedAlert { native: bytes(&body), pagerduty: bytes(&pagerduty::page(content)) }
}
