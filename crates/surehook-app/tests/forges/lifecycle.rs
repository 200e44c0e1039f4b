//! Adding, changing and removing a connection, and renames, transfers and deletions in the forge.

use std::time::Duration;

use serde_json::{Value, json};
use surehook_app::AppError;
use surehook_app::forges::{self, remotes};
use surehook_app::repositories::lifecycle;
use surehook_test_app::{ForgeSite, request, view};
use surehook_testkit::forge::{Dialect, Fault, TOKEN};
use surehook_testkit::receiver::MockResponse;
use uuid::Uuid;

use super::new_site;

#[track_caller]
fn assert_fails<T>(result: Result<T, AppError>, expected: &str) {
    let Err(error) = result else { panic!("it succeeded instead of failing with: {expected}") };
    let text = error.with_hint().to_string();
    assert!(text.contains(expected) && !text.contains(TOKEN), "{text}");
}

async fn prune(site: &ForgeSite) -> Value {
    site.test.sync_forge("acme", json!({ "prune": true })).await.unwrap()
}

async fn remove(site: &ForgeSite, options: Value) -> Value {
    view(Box::pin(forges::remove(&site.test.app, "acme", request(options))).await.unwrap())
}

pub(super) async fn id_of(site: &ForgeSite, name: &str) -> Uuid {
    remotes::show(&site.test.app, name).await.unwrap().repository_id
}

/// Adds an endpoint whose deliveries are only counted.
pub(super) async fn add_endpoint(site: &ForgeSite, name: &str, repository: &str) {
    site.test.add_endpoint(name, &format!("{}/{name}", site.mock.url()), json!({ "repository": repository })).await;
}

pub(super) async fn deliveries(site: &ForgeSite, endpoint: &str) -> i64 {
    let sql = "SELECT coalesce(sum(last_seq), 0)::bigint FROM outbox_lanes JOIN endpoints AS e USING (endpoint_id)";
    site.test.count(&format!("{sql} WHERE e.name = '{endpoint}'")).await
}

#[tokio::test]
async fn a_forge_is_followed_with_one_token_and_its_own_ids() {
    let site = new_site(Dialect::Gitea).await;
    site.mock.set_page_size_max(2);
    let id = site.create("acme/app", &["v1"]);
    for name in ["acme/empty", "acme/old-site", "other/app"] {
        site.mock.create(name);
    }
    site.mock.fail(Fault::Route("/users/", MockResponse::status(403)));
    assert_fails(site.try_connect(json!({ "org": "nobody" })).await, "no organization, group or user named nobody");
    site.mock.recover();
    let added = site.connect(json!({ "excludes": ["old-*"] })).await;
    assert_eq!([&added["repositories"], &added["pending"], &added["excluded"]], [2, 0, 1], "{added}");
    assert!(added["hook_url"].as_str().unwrap().ends_with(added["connection_id"].as_str().unwrap()));
    assert!(added["hook_secret"].is_string() && site.show().await.get("hook_secret").is_none());
    assert_eq!(site.test.count("SELECT count(*) FROM remote_secrets").await, 0);
    site.assert_no_events().await;

    site.test.add_endpoint("ci", &site.mock.url(), json!({ "repository": "acme/*", "format": "github" })).await;
    site.push("acme/app").await;
    site.push("acme/empty").await;
    assert_eq!(site.events().await, ["acme/app updated main", "acme/empty created main"]);
    let sql =
        "SELECT b.body FROM outbox_bodies AS b JOIN outbox_events USING (event_id) WHERE aggregate_name = 'acme/app'";
    let body: Value = serde_json::from_slice(site.test.sql.query_one(sql, &[]).await.unwrap().get(0)).unwrap();
    let fields = ["id", "html_url", "default_branch"].map(|field| body["repository"][field].clone());
    assert_eq!(fields, [json!(id), json!(format!("{}/acme/app", site.mock.url())), json!("main")]);

    site.mock.delete("acme/app");
    site.mock.fail(Fault::Page(1));
    assert_fails(site.test.sync_forge("acme", json!({})).await, "Cannot list");
    assert_eq!(site.show().await["repositories"], 2);
    site.mock.recover();
    site.mock.update("acme/empty", |repository| repository.is_listed = false);
    let synced = site.sync().await;
    assert_eq!(synced["repositories"], 1);
    assert_eq!(synced["skipped"][0]["name"], "acme/app");
    assert_eq!(prune(&site).await["gone"], json!(["acme/app"]));
    site.assert_no_events().await;

    site.mock.set_token("renewed");
    assert_fails(site.test.update_forge("acme", json!({ "token": TOKEN })).await, "token");
    site.update(json!({ "token": "renewed" })).await;
    site.push("acme/empty").await;
    assert_eq!(site.events().await, ["acme/empty updated main"]);
    site.mock.throttle(Duration::from_secs(3600));
    assert_fails(site.test.sync_forge("acme", json!({})).await, "rate limit");
    site.push("acme/empty").await;
    assert_eq!(site.events().await, ["acme/empty updated main"], "Git does not depend on the API");
}

#[tokio::test]
async fn renames_swaps_transfers_and_replacements_keep_their_endpoints_and_grants() {
    let site = new_site(Dialect::Gitea).await;
    site.create("acme/a", &["a1"]);
    site.create("acme/b", &["b1"]);
    site.create("beta/c", &[]);
    site.connect(json!({})).await;
    site.connect(json!({ "name": "beta", "org": "beta" })).await;
    add_endpoint(&site, "first", "acme/a").await;
    add_endpoint(&site, "second", "acme/b").await;
    let ids = [id_of(&site, "acme/a").await, id_of(&site, "acme/b").await];

    for (from, to) in [("acme/a", "acme/x"), ("acme/b", "acme/a"), ("acme/x", "acme/b")] {
        site.mock.rename(from, to);
    }
    assert_fails(site.test.fetch_remote("acme/a").await, "renamed or replaced");
    site.sync().await;
    assert_eq!([id_of(&site, "acme/b").await, id_of(&site, "acme/a").await], ids);
    site.push("acme/b").await;
    assert_eq!(site.events().await, ["acme/b updated main"]);

    // The old connection notices the first transfer first, and the new one the second.
    for (from, to) in [("acme/b", "beta/b"), ("beta/b", "acme/back")] {
        site.mock.rename(from, to);
        for name in ["acme", "beta"] {
            assert_eq!(site.test.sync_forge(name, json!({})).await.unwrap()["status"], "healthy");
        }
        assert_eq!(id_of(&site, to).await, ids[0]);
        site.push(to).await;
        assert_eq!(site.events().await, [format!("{to} updated main")]);
    }

    let token = site.test.token(json!({ "read": ["acme/a"] })).await;
    site.mock.delete("acme/a");
    site.create("acme/a", &[]);
    assert_fails(site.test.fetch_remote("acme/a").await, "renamed or replaced");
    site.sync().await;
    assert_eq!(site.events().await, ["acme/a created main"]);
    assert_eq!([deliveries(&site, "first").await, deliveries(&site, "second").await], [3, 1]);
    assert_eq!(lifecycle::list_trash(&site.test.app).await.unwrap()[0].repository_id, ids[1]);
    let caller = surehook_app::access::authenticate(&site.test.app, &token).await.unwrap();
    assert_eq!(caller.repositories().unwrap(), ["acme/a"], "the grant applies to the recreated repository");
}

#[tokio::test]
async fn mirrors_are_taken_over_guarded_and_kept() {
    let site = new_site(Dialect::Github).await;
    site.create("acme/app", &[]);
    site.create("acme/site", &[]);
    // The large futures are boxed, because together they would overflow the stack.
    let app = &site.test.app;
    let follow = json!({ "url": format!("{}/acme/app.git", site.mock.url()), "access": { "token": TOKEN } });
    Box::pin(remotes::follow(app, request(follow))).await.unwrap();
    add_endpoint(&site, "ci", "acme/app").await;
    site.mock.commit("acme/app", "main");
    site.connect(json!({})).await;
    site.fetch("acme/app").await;
    assert_eq!(site.events().await, ["acme/app updated main"]);
    assert_eq!(site.test.count("SELECT count(*) FROM remote_secrets WHERE kind = 'credential'").await, 0);
    assert_fails(site.try_connect(json!({ "name": "again", "org": "ACME" })).await, "already follows");
    let other_url = json!({ "url": format!("{}/acme/site.git", site.mock.url()) });
    assert_fails(Box::pin(remotes::update(app, "acme/app", request(other_url))).await, "forge connection acme");
    assert_fails(Box::pin(remotes::unfollow(app, "acme/app")).await, "forge connection acme");
    assert_fails(Box::pin(lifecycle::rename(app, "acme/app", "b")).await, "forge connection acme");
    assert_fails(Box::pin(lifecycle::delete(app, "acme/app", request(json!({})))).await, "forge connection acme");

    for name in ["acme/app", "acme/site"] {
        site.mock.update(name, |repository| repository.is_listed = false);
    }
    let synced = site.sync().await;
    assert_eq!(synced["status"], "incomplete");
    assert_eq!(synced["repositories"], 2);
    assert_eq!(synced["missing"], 2);
    site.mock.delete("acme/site");
    assert_eq!(prune(&site).await["gone"], json!(["acme/site"]));
    site.mock.update("acme/app", |repository| repository.is_listed = true);

    assert_eq!(remove(&site, json!({})).await["mirrors_kept"], 2);
    assert_eq!(view(remotes::show(app, "acme/app").await.unwrap())["status"], "paused");
    assert_fails(site.test.fetch_remote("acme/app").await, "credentials");
    site.connect(json!({})).await;
    site.push("acme/app").await;
    assert_eq!(deliveries(&site, "ci").await, 2);
    remove(&site, json!({})).await;
    site.mock.rename("acme/app", "acme/renamed");
    site.connect(json!({})).await;
    site.push("acme/renamed").await;
    assert_eq!(deliveries(&site, "ci").await, 3);
    assert_eq!(remove(&site, json!({ "delete_mirrors": true })).await["mirrors_deleted"], 1);
    assert_eq!(site.test.count("SELECT count(*) FROM forge_secrets").await, 0);
}

#[tokio::test]
async fn a_selection_follows_only_its_repositories_and_a_wider_one_sends_no_history() {
    let site = super::new_site(surehook_testkit::forge::Dialect::Gitea).await;
    for name in ["acme/app", "acme/app-old", "acme/web"] {
        site.create(name, &["v1"]);
    }
    let added = site.connect(json!({ "includes": ["Acme/app*"], "excludes": ["*-old"] })).await;
    assert_eq!([&added["repositories"], &added["excluded"]], [1, 2], "{added}");
    assert_eq!(added["excludes"], json!(["*-old"]));
    assert_eq!(site.test.count("SELECT count(*) FROM forges WHERE excludes = '{*-old}'").await, 1);

    assert_eq!(site.update(json!({ "includes": ["web"] })).await["repositories"], 1);
    site.mock.commit("acme/app", "main");
    assert_eq!(site.update(json!({ "includes": [] })).await["repositories"], 2);
    site.fetch("acme/app").await;
    site.assert_no_events().await;
    site.push("acme/web").await;
    assert_eq!(site.events().await, ["acme/web updated main"]);
}
