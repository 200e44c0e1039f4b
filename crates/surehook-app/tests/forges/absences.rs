//! Repositories that the token no longer sees, with and without evidence that they have gone.

use jiff::SignedDuration;
use serde_json::json;
use surehook_testkit::forge::Dialect;

use super::new_site;

#[tokio::test]
async fn confirming_a_deletion_sends_no_held_refs() {
    let site = new_site(Dialect::Github).await;
    site.create("other/source", &["v1"]);
    site.connect(json!({})).await;
    site.mock.create("acme/imported");
    site.mock.update("acme/imported", |repository| repository.created_at += SignedDuration::from_hours(1));
    site.copy_refs("other/source", "acme/imported");
    site.sync().await;
    assert_eq!(site.events().await, ["acme/imported created main"]);

    site.mock.delete("acme/imported");
    site.sync().await;
    assert_eq!(site.confirm("acme/imported").await["state"], "gone");
    site.assert_no_events().await;
    assert_eq!(site.skip_held_refs("acme/imported").await, 1);
}

#[tokio::test]
async fn a_hidden_repository_that_returns_under_an_excluded_name_is_no_longer_reported() {
    let site = new_site(Dialect::Gitea).await;
    site.create("acme/app", &[]);
    site.connect(json!({ "excludes": ["old-*"] })).await;
    site.mock.update("acme/app", |repository| repository.is_hidden = true);
    assert_eq!(site.sync().await["skipped"][0]["name"], "acme/app");
    site.mock.update("acme/app", |repository| repository.is_hidden = false);
    site.mock.rename("acme/app", "acme/old-app");
    assert_eq!(site.sync().await["skipped"], json!([]));
}
