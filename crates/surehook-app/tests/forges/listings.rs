//! The schedule of a connection's listings, and their claims.

use serde_json::json;
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::MockResponse;
use surehook_testkit::{DEADLINE, eventually};
use tokio_util::sync::CancellationToken;

use super::new_site;

#[tokio::test]
async fn a_large_organization_is_listed_less_often() {
    let site = new_site(Dialect::Github).await;
    // Every 200 repositories add an interval.
    for number in 0..201 {
        site.mock.create(&format!("acme/app-{number}"));
    }
    site.connect(json!({ "excludes": ["app-*"] })).await;
    let before = site.mock.counts().api;
    site.sync().await;
    let requests = (site.mock.counts().api - before) as i64;
    let interval_s =
        site.test.count("SELECT extract(epoch FROM next_listing_at - last_listing_at)::bigint FROM forges").await;
    assert!(requests * 3600 / interval_s <= 150, "{requests} requests every {interval_s} s");
}

#[tokio::test]
async fn a_listing_records_the_size_of_a_repository_and_whether_it_is_archived() {
    for dialect in Dialect::ALL {
        let site = new_site(dialect).await;
        site.mock.create("ada/app");
        site.mock.update("ada/app", |repository| repository.size_kib = 3);
        site.connect_without_fetching(json!({ "org": "ada" })).await;
        assert_eq!(site.test.count("SELECT size_bytes FROM forge_identities WHERE NOT is_archived").await, 3072);

        site.mock.update("ada/app", |repository| repository.is_archived = true);
        site.sync().await;
        assert_eq!(site.test.count("SELECT count(*) FROM forge_identities WHERE is_archived").await, 1);
    }
}

#[tokio::test]
async fn a_stalled_listing_does_not_repeat_what_its_successor_did() {
    let site = new_site(Dialect::Github).await;
    site.create("other/source", &[]);
    site.connect(json!({})).await;
    site.mock.fork("other/source", "acme/fork");
    site.create("acme/new", &[]);
    // It stalls while it looks up the fork's parent, after it has read which repositories are followed.
    let release = CancellationToken::new();
    site.mock.fail(Fault::Route("/repositories/", MockResponse::status(404).held_until(&release)));
    let stalled = site.test.sync_forge("acme", json!({}));
    let successor = async {
        let has_stalled = || site.mock.requests().iter().any(|request| request.path.contains("/repositories/"));
        eventually(DEADLINE, async || has_stalled().then_some(())).await;
        site.mock.recover();
        site.test.execute("UPDATE forges SET claimed_until = '-infinity', claim_id = NULL").await;
        site.sync().await;
        release.cancel();
    };
    // The stalled listing may fail, because it has lost its claim.
    let _ = tokio::join!(stalled, successor);

    site.sync().await;
    assert_eq!(site.test.count("SELECT count(*) FROM repositories").await, 2);
    assert_eq!(site.events().await, ["acme/new created main"]);
}
