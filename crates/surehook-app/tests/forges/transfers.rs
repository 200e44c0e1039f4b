//! A transfer to another organization is no incident if the forge shows it.

use serde_json::{Value, json};
use surehook_test_app::ForgeSite;
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::MockResponse;

use super::lifecycle::add_endpoint;
use super::new_site;

async fn alerts(site: &ForgeSite) -> Vec<Value> {
    site.test.check_health().await;
    site.test.open_alerts().await.into_iter().map(|alert| alert["kind"].clone()).collect()
}

#[tokio::test]
async fn all_repositories_can_be_transferred_at_once() {
    let site = new_site(Dialect::Github).await;
    for name in ["acme/a", "acme/b"] {
        site.create(name, &[]);
    }
    site.connect(json!({})).await;
    site.mock.rename("acme/a", "beta/a");
    site.mock.rename("acme/b", "beta/b");
    assert_eq!(site.sync().await["gone"], json!(["acme/a", "acme/b"]));
    assert_eq!(alerts(&site).await, [""; 0]);
}

#[tokio::test]
async fn gitea_shows_a_transfer_that_the_token_cannot_see_by_a_redirect() {
    for (new_name, expected) in [("beta/app", &[][..]), ("acme/renamed", &["forge_incomplete"])] {
        let site = new_site(Dialect::Gitea).await;
        site.create("acme/app", &[]);
        site.create("acme/other", &[]);
        site.connect(json!({})).await;
        site.mock.rename("acme/app", new_name);
        site.mock.update(new_name, |repository| repository.is_hidden = true);
        let redirect = MockResponse::with_header(301, "Location", &format!("/api/v1/repos/{new_name}"));
        site.mock.fail(Fault::Route("/repos/acme/app", redirect));
        site.sync().await;
        assert_eq!(alerts(&site).await, expected, "{new_name}");
    }
}

#[tokio::test]
async fn the_endpoints_of_the_former_organization_miss_nothing() {
    let site = new_site(Dialect::Gitea).await;
    for name in ["acme/app", "acme/other", "beta/other"] {
        site.create(name, &[]);
    }
    site.connect(json!({})).await;
    site.connect(json!({ "name": "beta", "org": "beta" })).await;
    add_endpoint(&site, "ci", "acme/*").await;
    site.push("acme/app").await;
    site.mock.rename("acme/app", "beta/app");
    for name in ["acme", "beta"] {
        site.test.sync_forge(name, json!({})).await.unwrap();
    }
    site.push("beta/app").await;
    assert_eq!(alerts(&site).await, [""; 0]);
}
