//! Ids that a forge gives out again, the case of its names, and its public URLs.

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::forges::{self, remotes};
use surehook_app::repositories;
use surehook_test_app::{ForgeSite, request};
use surehook_testkit::forge::Dialect;
use uuid::Uuid;

use super::lifecycle::{add_endpoint, deliveries, id_of};
use super::new_site;

/// Creates a repository that has an earlier one's id, and another history.
fn create_with_id(site: &ForgeSite, name: &str, id: i64) {
    site.create(name, &[]);
    site.mock.update(name, |repository| {
        repository.id = id;
        repository.created_at += SignedDuration::from_mins(10);
    });
}

/// Replaces `acme/api` and `acme/web`, which have these ids, by repositories with these names.
fn reinstall(site: &ForgeSite, ids: [i64; 2], names: [&str; 2]) {
    site.mock.delete("acme/api");
    site.mock.delete("acme/web");
    for (name, id) in names.into_iter().zip(ids) {
        create_with_id(site, name, id);
    }
}

async fn connected(dialect: Dialect) -> (ForgeSite, [i64; 2]) {
    let site = new_site(dialect).await;
    let ids = ["acme/api", "acme/web"].map(|name| site.create(name, &[]));
    site.connect(json!({})).await;
    add_endpoint(&site, "api", "acme/api").await;
    (site, ids)
}

async fn mirror_ids(site: &ForgeSite) -> [Uuid; 2] {
    [id_of(site, "acme/api").await, id_of(site, "acme/web").await]
}

#[tokio::test]
async fn after_a_reinstallation_endpoints_follow_names_and_not_ids() {
    #[derive(Debug, PartialEq)]
    enum Stored {
        Now,
        ByEarlierRelease,
        ByRemovedConnection,
    }
    let swapped = ["acme/web", "acme/api"];
    for (dialect, names, stored) in [
        (Dialect::Gitea, swapped, Stored::Now),
        (Dialect::Gitlab, ["acme/api", "acme/web"], Stored::Now),
        (Dialect::Gitea, swapped, Stored::ByEarlierRelease),
        (Dialect::Github, swapped, Stored::ByRemovedConnection),
    ] {
        let (site, ids) = connected(dialect).await;
        reinstall(&site, ids, names);
        assert!(site.test.fetch_remote("acme/api").await.is_err(), "a poll before the listing sends nothing");
        match stored {
            Stored::Now => {}
            Stored::ByEarlierRelease => site.test.execute("DELETE FROM forge_identities").await,
            Stored::ByRemovedConnection => {
                Box::pin(forges::remove(&site.test.app, "acme", request(json!({})))).await.unwrap();
                site.connect(json!({})).await;
            }
        }
        assert_eq!(site.sync().await["status"], "healthy", "{stored:?}");
        let are_new = stored != Stored::ByRemovedConnection;
        let created = if are_new { &["acme/api created main", "acme/web created main"][..] } else { &[] };
        assert_eq!(site.events().await, created, "{dialect:?} {stored:?}");
        site.push("acme/web").await;
        assert_eq!(deliveries(&site, "api").await, i64::from(are_new), "{stored:?}");
        site.push("acme/api").await;
        assert_eq!(deliveries(&site, "api").await, i64::from(are_new) + 1, "{stored:?}");
    }
}

#[tokio::test]
async fn a_repository_whose_id_was_taken_is_reported_until_it_is_created_again() {
    let (site, ids) = connected(Dialect::Gitea).await;
    let before = mirror_ids(&site).await;
    reinstall(&site, ids, ["acme/docs", "other/web"]);
    let synced = site.sync().await;
    let skipped = synced["skipped"].as_array().unwrap();
    assert_eq!(Vec::from_iter(skipped.iter().map(|skipped| &skipped["name"])), ["acme/api", "acme/web"]);
    assert!(skipped.iter().all(|skipped| skipped["reason"].as_str().unwrap().contains("given its id")), "{synced}");
    assert_eq!(mirror_ids(&site).await, before, "the mirrors may be the only copies");
    assert_eq!(deliveries(&site, "api").await, 0);

    site.confirm("acme/web").await;
    site.create("acme/API", &[]);
    assert_eq!(site.sync().await["status"], "healthy");
    assert_eq!(deliveries(&site, "api").await, 1);
}

#[tokio::test]
async fn a_repository_with_the_id_of_an_excluded_one_is_new() {
    let site = new_site(Dialect::Gitea).await;
    let id = site.create("acme/old", &[]);
    site.connect(json!({ "excludes": ["old"] })).await;
    site.mock.delete("acme/old");
    create_with_id(&site, "acme/new", id);
    site.sync().await;
    assert_eq!(site.events().await, ["acme/new created main"]);
}

#[tokio::test]
async fn the_first_listing_after_an_upgrade_only_records_identities() {
    let (site, _) = connected(Dialect::Gitea).await;
    let before = mirror_ids(&site).await;
    site.test.execute("DELETE FROM forge_identities").await;
    site.mock.rename("acme/api", "acme/renamed");
    assert_eq!(site.sync().await["status"], "healthy");
    assert_eq!([id_of(&site, "acme/renamed").await, id_of(&site, "acme/web").await], before);
    assert_eq!(site.test.count("SELECT count(created_at) FROM forge_identities").await, 2);
    site.assert_no_events().await;
}

#[tokio::test]
async fn scopes_select_the_repositories_of_a_forge_in_any_case() {
    let site = new_site(Dialect::Gitea).await;
    let url = site.mock.url();
    site.create("Acme/API-One", &[]);
    add_endpoint(&site, "earlier", "acme/*").await;
    site.connect(json!({})).await;
    for (name, scopes) in [
        ("group", json!(["ACME/*"])),
        ("glob", json!(["acme/api-[n-p]*"])),
        ("name", json!(["acme/api-one"])),
        ("several", json!(["acme/*", "Acme/*", "*/api-one"])),
    ] {
        let added = site.test.add_endpoint(name, &url, json!({ "repositories": scopes })).await;
        assert!(!added.to_string().contains("matches nothing"), "{added}");
    }
    add_endpoint(&site, "other", "acme/web-*").await;
    site.push("Acme/API-One").await;
    for (name, expected) in [("earlier", 1), ("group", 1), ("glob", 1), ("name", 1), ("several", 1), ("other", 0)] {
        assert_eq!(deliveries(&site, name).await, expected, "{name}");
    }

    // The case still matters for hosted repositories and an application's aggregates.
    site.test.create_repository("Acme/hosted").await;
    add_endpoint(&site, "shop", "shop/*").await;
    for name in ["Acme/hosted", "Shop/order"] {
        let matching = format!(
            "SELECT count(*) FROM outbox_matching_endpoints('RepositoryPushed', 'id', '{name}') JOIN endpoints USING (endpoint_id)
              WHERE name <> 'several'"
        );
        assert_eq!(site.test.count(&matching).await, 0, "{name}");
    }
}

#[tokio::test]
async fn payloads_have_the_public_clone_url_and_polls_the_configured_one() {
    let site = new_site(Dialect::Gitea).await;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    let internal = format!("{}/acme/app.git", site.mock.url());
    let public = "https://git.example.invalid/acme/app.git";
    for (listed, expected) in [(public, public), ("https://ada:secret@git.example.invalid/app.git", internal.as_str())]
    {
        site.mock.update("acme/app", |repository| repository.clone_url = Some(listed.into()));
        site.sync().await;
        assert_eq!(remotes::show(&site.test.app, "acme/app").await.unwrap().remote_url, internal);
        site.push("acme/app").await;
        let newest = "SELECT payload FROM outbox_events ORDER BY created_at DESC LIMIT 1";
        let event: Value = serde_json::from_slice(site.test.sql.query_one(newest, &[]).await.unwrap().get(0)).unwrap();
        assert_eq!(event["repository"]["clone_url"], expected);
    }
}

#[tokio::test]
async fn a_connection_can_put_its_own_address_in_payloads_also_for_later_repositories() {
    let site = new_site(Dialect::Gitea).await;
    site.connect(json!({ "clone_url_from": "connection" })).await;
    let public = "https://git.example.invalid/acme/app.git";
    let internal = format!("{}/acme/app.git", site.mock.url());
    site.create("acme/app", &[]);
    site.mock.update("acme/app", |repository| repository.clone_url = Some(public.into()));
    site.sync().await;
    let pushed_clone_url = async || {
        site.push("acme/app").await;
        let newest = "SELECT payload FROM outbox_events ORDER BY created_at DESC LIMIT 1";
        let event: Value = serde_json::from_slice(site.test.sql.query_one(newest, &[]).await.unwrap().get(0)).unwrap();
        event["repository"]["clone_url"].clone()
    };
    assert_eq!(pushed_clone_url().await, internal);
    site.update(json!({ "clone_url_from": "forge" })).await;
    assert_eq!(pushed_clone_url().await, public);

    site.update(json!({ "clone_url_from": "connection" })).await;
    forges::remove(&site.test.app, "acme", request(json!({}))).await.unwrap();
    assert_eq!(repositories::show(&site.test.app, "acme/app").await.unwrap().clone_url, internal);
}
