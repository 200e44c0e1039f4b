//! Queries and Rust agree about what an endpoint is for.

use surehook_outbox::model::purpose::{Audience, Duty, Purpose};
use surehook_outbox::model::send_mode::SendMode;

use crate::common::Outbox;

const ADD: &str = "INSERT INTO endpoints (name, url, secret, send, event_types)
                   VALUES ($1, 'http://receiver.invalid/', 's', $2, $3)";

#[tokio::test]
async fn every_mode_can_be_stored_and_has_the_same_answers_in_sql() {
    let outbox = Outbox::new().await;
    let add = format!(
        "{ADD} RETURNING outbox_purpose(owner, send, event_types),
                         ARRAY[outbox_sends_every_event(send), outbox_sends_nothing(send), outbox_deploys(send),
                               outbox_awaits_pass(send)]"
    );
    for &mode in SendMode::ALL {
        let word = mode.as_str();
        let row = outbox.sql.query_one(&add, &[&word, &word, &None::<Vec<String>>]).await.unwrap();
        let duty = Duty::of_mode(mode);
        assert_eq!(row.get::<_, Purpose>(0), Purpose { audience: Audience::Operator, duty });
        let answers = [duty.sends_every_event(), duty.sends_nothing(), duty.deploys(), duty.awaits_pass()];
        assert_eq!(row.get::<_, Vec<bool>>(1), answers, "{mode}");
    }

    // An outer join can find no endpoint, and a later release can store another mode.
    let read = "SELECT outbox_purpose(NULL, NULL, NULL), outbox_purpose('acme', 'later', NULL)";
    let row = outbox.sql.query_one(read, &[]).await.unwrap();
    assert_eq!(row.get::<_, Option<Purpose>>(0), None);
    assert_eq!(row.get::<_, Purpose>(1), Purpose { audience: Audience::Customer, duty: Duty::OnlyAlerts });
}

#[tokio::test]
async fn an_endpoint_with_alerts_and_another_type_is_ordinary_and_gets_both() {
    let outbox = Outbox::new().await;
    let add = format!("{ADD} RETURNING outbox_purpose(owner, send, event_types), outbox_receives_alerts(event_types)");
    for (name, types, duty, receives_alerts) in [
        ("pager", vec!["surehook.alert"], Duty::CarriesAlerts, true),
        ("mixed", vec!["surehook.alert", "order.paid"], Duty::Sends, true),
        ("shop", vec!["*"], Duty::Sends, false),
    ] {
        let types: Vec<String> = types.into_iter().map(String::from).collect();
        let row = outbox.sql.query_one(&add, &[&name, &"always", &types]).await.unwrap();
        assert_eq!((row.get::<_, Purpose>(0).duty, row.get::<_, bool>(1)), (duty, receives_alerts), "{name}");
        assert_eq!(Purpose::of(None, SendMode::Always, Some(&types)).duty, duty, "{name}");
    }

    let receivers = "SELECT string_agg(name, ' ' ORDER BY name)
                       FROM outbox_subscribed_endpoints($1, 'id', 'a/b') JOIN endpoints USING (endpoint_id)";
    for (event_type, names) in [("surehook.alert", "mixed pager"), ("order.paid", "mixed shop")] {
        assert_eq!(outbox.sql.query_one(receivers, &[&event_type]).await.unwrap().get::<_, &str>(0), names);
    }
}
