//! Endpoints and what may be saved of them, against a real PostgreSQL.

use std::collections::BTreeMap;

use crate::common::{Outbox, endpoint_at};
use surehook_outbox::model::endpoint::{EndpointChange, EndpointState};
use surehook_outbox::model::scope::Scope;
use surehook_outbox::store::endpoints::{self, EndpointError};

#[tokio::test]
async fn endpoints_are_added_changed_paused_and_removed() {
    let outbox = Outbox::new().await;
    let database = &outbox.database;
    let mut new = endpoint_at("https://CI.example.com:443/hook");
    new.scope = Some(Scope::Group("team".into()));
    new.headers = Some(BTreeMap::from([("x-team".to_owned(), "blue".to_owned())]));
    new.max_attempts = Some(7);
    let added = endpoints::add(database, "ci", "native", new.clone()).await.unwrap();
    assert_eq!(added.url, "https://ci.example.com/hook");
    assert_eq!((added.aggregate_id.as_deref(), added.aggregate_group.as_deref()), (None, Some("team")));
    assert_eq!((added.max_attempts, added.timeout_ms, added.in_flight_max), (7, 60_000, 256));
    {
        use secrecy::ExposeSecret;
        assert!(added.secret.expose_secret().len() >= 43, "at least 256 bits");
    }
    assert!(!serde_json::to_string(&added).unwrap().contains("secret"));
    assert!(
        matches!(endpoints::add(database, "ci", "native", new).await, Err(EndpointError::NameTaken(name)) if name == "ci")
    );

    let change = EndpointChange { scope: Some(Scope::All), timeout_ms: Some(500), ..EndpointChange::default() };
    let changed = endpoints::set(database, "ci", change).await.unwrap();
    assert_eq!((changed.timeout_ms, changed.max_attempts, changed.aggregate_group), (500, 7, None));
    assert_eq!(changed.headers["x-team"], "blue");
    let bad = EndpointChange { timeout_ms: Some(1), ..EndpointChange::default() };
    assert!(matches!(endpoints::set(database, "ci", bad).await, Err(EndpointError::Invalid(_))));

    assert_eq!(endpoints::pause(database, "ci", "CI moves house").await.unwrap().state, EndpointState::Paused);
    let resumed = endpoints::resume(database, &added.endpoint_id.to_string()).await.unwrap();
    assert_eq!((resumed.state, resumed.state_reason), (EndpointState::Active, None));

    let removed = endpoints::remove(database, "ci").await.unwrap();
    assert_eq!((removed.endpoint.state, removed.cancelled), (EndpointState::Removed, 0));
    assert!(matches!(endpoints::find(database, "ci").await, Err(EndpointError::NotFound(_))));
    assert!(matches!(
        endpoints::resume(database, &added.endpoint_id.to_string()).await,
        Err(EndpointError::NotFound(_))
    ));
    assert_eq!(endpoints::list(database, false).await.unwrap().len(), 0);
    assert_eq!(endpoints::list(database, true).await.unwrap().len(), 1);
    let again = endpoint_at("https://ci.example.com/hook");
    endpoints::add(database, "ci", "native", again).await.unwrap(); // the name is free again
}

#[tokio::test]
async fn addresses_that_are_not_public_are_refused_when_saved() {
    let outbox = Outbox::new().await;
    for (nth, url) in [
        "http://127.0.0.1/",
        "http://127.1/",
        "http://0x7f.1/",
        "http://2130706433/",
        "http://[::1]:8080/",
        "http://[::ffff:127.0.0.1]/",
        "http://10.1.2.3/",
        "http://169.254.169.254/latest",
        "http://100.64.0.1/",
        "http://0.0.0.0/",
        "http://224.0.0.1/",
        "http://localhost:3000/",
        "http://LOCALHOST./",
        "http://ci.localhost/",
    ]
    .into_iter()
    .enumerate()
    {
        let name = format!("private-{nth}");
        let mut new = endpoint_at(url);
        match endpoints::add(&outbox.database, &name, "native", new.clone()).await {
            Err(EndpointError::Invalid(invalid)) => {
                assert!(invalid.problem.contains("not a public address"), "{url}: {invalid}");
            }
            other => panic!("{url}: {other:?}"),
        }
        new.allow_private = Some(true);
        endpoints::add(&outbox.database, &name, "native", new).await.unwrap();
    }
}

#[tokio::test]
async fn urls_lose_their_credentials_and_invalid_ones_are_refused() {
    let outbox = Outbox::new().await;
    for (name, url) in [("a", "https://user:pw@ci.example.com/"), ("b", "https://user@ci.example.com/")] {
        let added = endpoints::add(&outbox.database, name, "native", endpoint_at(url)).await.unwrap();
        assert_eq!(added.url, "https://ci.example.com/");
    }
    for url in [
        "ftp://ci.example.com/",
        "ci.example.com",
        "https://ci.example.com/#top",
        "https://ci.example.com/ x",
        "https://ci.example.com/\r\nx",
        "https://",
        "https://ci.example.com:0/",
        "",
    ] {
        let added = endpoints::add(&outbox.database, "bad", "native", endpoint_at(url)).await;
        assert!(matches!(added, Err(EndpointError::Invalid(_))), "{url:?}");
    }
}
