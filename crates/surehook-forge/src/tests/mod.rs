//! The conformance suite: every dialect against its mock. GitHub's own parts are at the end.

mod apps;
mod hooks;
mod pull_requests;
mod runs;

use std::time::Duration;

use jiff::SignedDuration;
use serde_json::json;
use surehook_core::model::builds::status::StatusState;
use surehook_core::model::forges::comparison::PullAction;
use surehook_core::model::forges::{CloneUrlFrom, ForgeError, ForgeKind, ForgeSettings, ForgeUrl};
use surehook_testkit::forge::{Dialect, Fault, MockForge, TOKEN};
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{DEADLINE, eventually};

use super::{Client, LatestRuns};

const HOUR: Duration = Duration::from_secs(3600);
const SHA: &str = "0123456789012345678901234567890123456789";

fn settings(forge: &MockForge, dialect: Dialect, org: &str) -> ForgeSettings {
    ForgeSettings {
        kind: dialect.name().parse().unwrap(),
        url: ForgeUrl::parse(&forge.url()).unwrap(),
        org: org.into(),
        interval_s: 60,
        includes: Vec::new(),
        excludes: Vec::new(),
        allow_private: true,
        ca_certificates: None,
        clone_url_from: CloneUrlFrom::Forge,
        paused: false,
    }
}

fn client_of(forge: &MockForge, dialect: Dialect, org: &str) -> Client {
    Client::new(&settings(forge, dialect, org), &TOKEN.into())
}

/// A client for a Gitea whose responses the test writes itself.
fn gitea_at(server: &Receiver) -> Client {
    let settings = ForgeSettings {
        kind: "gitea".parse().unwrap(),
        url: ForgeUrl::parse(&server.url("/")).unwrap(),
        org: "acme".into(),
        interval_s: 60,
        includes: Vec::new(),
        excludes: Vec::new(),
        allow_private: true,
        ca_certificates: None,
        clone_url_from: CloneUrlFrom::Forge,
        paused: false,
    };
    Client::new(&settings, &TOKEN.into())
}

async fn start(dialect: Dialect, names: &[&str]) -> (MockForge, Client) {
    let forge = MockForge::start(dialect).await;
    for name in names {
        forge.create(name);
    }
    let client = client_of(&forge, dialect, "acme");
    (forge, client)
}

async fn names(client: &Client) -> String {
    Vec::from_iter(client.repositories().await.unwrap().into_iter().map(|found| found.full_name)).join(" ")
}

fn response(code: u16, headers: &[(&str, &str)], body: &str) -> MockResponse {
    let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    MockResponse::Status { code, headers, body: body.into() }
}

#[test]
fn every_kind_of_forge_has_a_mock() {
    assert_eq!(ForgeKind::ALL.map(ForgeKind::as_str), Dialect::ALL.map(Dialect::name));
}

#[test]
fn each_api_is_found_from_the_address_of_the_forge() {
    use ForgeKind::{Gitea, Github, Gitlab};
    for (kind, url, api) in [
        (Github, "github.com", "https://api.github.com"),
        (Github, "acme.ghe.com", "https://api.acme.ghe.com"),
        (Github, "api.example.com", "https://api.example.com/api/v3"),
        (Gitea, "http://[::1]:3000/git", "http://[::1]:3000/git/api/v1"),
        (Gitlab, "example.com:8443/lab", "https://example.com:8443/lab/api/v4"),
    ] {
        assert_eq!(crate::kinds::dialect_of(kind).api_url(&ForgeUrl::parse(url).unwrap()), api);
    }
}

#[tokio::test]
async fn organizations_and_users_are_listed_with_their_private_repositories() {
    for dialect in Dialect::ALL {
        let all = ["acme/a", "acme/b", "acme/c", "acme/sub/d", "acme2/e", "ada/private", "ada/public", "bob/public"];
        let (forge, _) = start(dialect, &all).await;
        forge.set_page_size_max(2);
        for name in ["ada/public", "bob/public"] {
            forge.update(name, |repository| repository.is_private = false);
        }
        let listed = async |org: &str| names(&client_of(&forge, dialect, org)).await;
        if dialect == Dialect::Gitlab {
            assert_eq!(listed("ACME").await, "acme/a acme/b acme/c acme/sub/d");
            assert_eq!(listed("acme/sub").await, "acme/sub/d");
        } else {
            assert_eq!(listed("ACME").await, "acme/a acme/b acme/c");
        }
        assert_eq!(listed("ada").await, "ada/private ada/public");
        assert_eq!(listed("bob").await, "bob/public");
        let unknown = client_of(&forge, dialect, "nobody").repositories().await;
        assert!(
            matches!(&unknown, Err(ForgeError::NotFound(text)) if text.to_string().contains("named nobody")),
            "{unknown:?}"
        );
    }
}

#[tokio::test]
async fn a_repository_keeps_its_id_and_shows_where_it_came_from() {
    for dialect in Dialect::ALL {
        let (forge, client) = start(dialect, &["other/source", "acme/import"]).await;
        let id = forge.create("acme/app");
        forge.fork("other/source", "acme/fork");
        forge.update("acme/import", |import| (import.is_import, import.is_importing) = (true, true));
        let [import, app, fork] = <[_; 3]>::try_from(client.repositories().await.unwrap()).unwrap();
        assert_eq!((app.id, app.default_branch.as_deref(), app.created_at.is_some()), (id, Some("main"), true));
        assert_eq!(app.clone_url.as_str(), format!("{}.git", app.web_url));
        assert_eq!(app.ssh_url.as_deref(), Some("git@forge.example.com:acme/app.git"));
        assert_eq!((app.is_copy, fork.is_copy, import.is_copy), (false, true, true));
        assert_eq!((fork.is_importing, import.is_importing), (false, dialect != Dialect::Github));
        assert_eq!(client.repository(fork.id).await.unwrap().unwrap().parent.as_deref(), Some("other/source"));

        forge.update("acme/app", |repository| repository.is_listed = false);
        // GitLab's listing has no sizes.
        assert_eq!(client.repository(id).await, Ok(Some(crate::ForgeRepository { size_bytes: Some(0), ..app })));
        forge.rename("acme/app", "acme2/app");
        assert_eq!(client.repository(id).await.unwrap().unwrap().name_in("acme"), None);
        forge.delete("acme2/app");
        assert_eq!(client.repository(id).await, Ok(None));
        forge.fail(Fault::Unavailable);
        assert!(client.repository(id).await.is_err(), "an outage is not a deletion");
    }
}

#[tokio::test]
async fn a_listing_shows_a_push_and_a_repository_without_code() {
    for dialect in Dialect::ALL {
        let (forge, client) = start(dialect, &["acme/app"]).await;
        let before = client.repositories().await.unwrap().remove(0);
        forge.update("acme/app", |repository| {
            repository.activity_at += SignedDuration::from_hours(2);
            repository.has_code = false;
        });
        let after = client.repositories().await.unwrap().remove(0);
        let elapsed = after.activity_at.unwrap().duration_since(before.activity_at.unwrap());
        assert_eq!(elapsed, SignedDuration::from_hours(2), "{dialect:?}");
        assert_eq!((before.has_code, after.has_code), (true, dialect == Dialect::Github), "{dialect:?}");
    }
}

#[tokio::test]
async fn an_unchanged_listing_is_free_and_still_notices_a_new_page() {
    for dialect in Dialect::ALL {
        let (forge, client) = start(dialect, &[]).await;
        for number in 0..100 {
            forge.create(&format!("acme/{number}"));
        }
        let first = names(&client).await;
        let charged = forge.counts().charged;
        assert_eq!(names(&client).await, first);
        assert_eq!(forge.counts().charged == charged, dialect != Dialect::Gitea, "only Gitea sends no ETags");
        forge.create("acme/new");
        assert_eq!(names(&client).await, format!("{first} acme/new"));
    }
}

#[tokio::test]
async fn one_bad_page_fails_the_listing() {
    for dialect in Dialect::ALL {
        let (forge, client) = start(dialect, &["acme/a", "acme/b", "acme/c"]).await;
        forge.set_page_size_max(1);
        assert_eq!(names(&client).await, "acme/a acme/b acme/c");
        for (bad, cause) in [
            (MockResponse::status(502), "HTTP 502"),
            (MockResponse::status(404), "HTTP 404"),
            (response(200, &[], "<html>Sign in</html>"), "expected JSON"),
            (response(200, &[], r#"[{"id": 7}]"#), "expected JSON"),
            (MockResponse::HalfBody { code: 200 }, "body"),
            (MockResponse::Endless, "larger than 16777216 bytes"),
        ] {
            forge.fail(Fault::Route("&page=2", bad));
            let listed = client.repositories().await;
            assert!(
                matches!(&listed, Err(ForgeError::Unreachable(text)) if text.to_string().contains(cause)),
                "{listed:?}"
            );
        }
    }
    let (forge, client) = start(Dialect::Github, &[]).await;
    forge.fail(Fault::Route("/repos", response(200, &[("Link", r#"<?page=2>; rel="next""#)], "[]")));
    assert!(client.repositories().await.unwrap_err().to_string().contains("more than 500 pages"));
}

#[tokio::test]
async fn a_listing_that_outgrows_its_memory_fails() {
    let forge = Receiver::start(|request| {
        let page: usize = request.path.rsplit('=').next().unwrap().parse().unwrap();
        let long = "x".repeat(2000);
        let item = format!(r#"{{"id":{page},"full_name":"acme/a","default_branch":"{long}","ssh_url":"{long}"}}"#);
        response(200, &[("Link", r#"<?page=2>; rel="next""#)], &format!("[{}]", vec![item; 400].join(",")))
    })
    .await;
    let listed = gitea_at(&forge).repositories().await;
    assert!(listed.unwrap_err().to_string().contains("more than 50331648 bytes of items"));
}

#[tokio::test]
async fn a_reconstructed_event_has_the_whole_description_up_to_a_limit() {
    const MIB: usize = 1024 * 1024;
    let time = "2026-01-01T00:00:00Z";
    for (length, kept) in [(65_536, 65_536), (MIB, MIB), (20 * MIB, MIB)] {
        let pull = json!({
            "body": "x".repeat(length), "state": "open", "created_at": time, "updated_at": time,
            "head": { "sha": SHA }, "base": { "repo": {} }, "user": {},
        });
        let forge = Receiver::start(move |_| response(200, &[], &pull.to_string())).await;
        let client = gitea_at(&forge);
        let pull = client.pull_request(1, "acme/app", 7).await.unwrap().unwrap();
        let event = client.pull_request_event(&pull, PullAction::Opened, None).await.unwrap().unwrap();
        assert_eq!(event["pull_request"]["body"].as_str().unwrap().len(), kept);
    }
}

#[tokio::test]
async fn the_newest_statuses_are_kept_in_either_order() {
    for is_oldest_first in [false, true] {
        let forge = Receiver::start(move |request| {
            let page: usize = request.path.rsplit('=').next().unwrap().parse().unwrap();
            let ids = (1..=1230).map(|nth| if is_oldest_first { nth } else { 1231 - nth });
            let status = |id| format!(r#"{{"id":{id},"status":"success","created_at":"2026-01-01T00:00:00Z"}}"#);
            response(
                200,
                &[],
                &format!("[{}]", Vec::from_iter(ids.skip(50 * (page - 1)).take(50).map(status)).join(",")),
            )
        })
        .await;
        let results = gitea_at(&forge).statuses(1, "acme/app", SHA).await.unwrap();
        assert!(results.is_partial);
        let mut ids = Vec::from_iter(results.statuses.iter().map(|status| status.id));
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter(231..=1230));
        assert_eq!(forge.requests().len(), if is_oldest_first { 25 } else { 20 });
    }
}

#[tokio::test]
async fn no_user_of_a_connection_sends_a_request_while_it_is_rate_limited() {
    for dialect in Dialect::ALL {
        let (forge, _) = start(dialect, &["acme/a"]).await;
        // The reset time is by the forge's clock.
        forge.set_clock_offset(SignedDuration::from_hours(-5));
        let assert_waits = async |refused: usize| {
            let id = uuid::Uuid::new_v4();
            let shared = || Client::shared(id, &settings(&forge, dialect, "acme"), &TOKEN.into());
            let before = forge.counts();
            let _ = shared().repositories().await;
            let second = shared().repository(1).await;
            assert!(matches!(second, Err(ForgeError::RateLimited(wait)) if wait > HOUR / 2), "{second:?}");
            assert_eq!((forge.counts().api - before.api, forge.counts().refused - before.refused), (1, refused));
        };
        forge.set_allowance(1, HOUR);
        assert_waits(0).await;
        assert_waits(1).await;
        forge.set_allowance(100, HOUR);
        forge.throttle(HOUR);
        assert_waits(1).await;
    }
    let (forge, client) = start(Dialect::Github, &[]).await;
    forge.fail(Fault::Route("/repos", response(429, &[("Retry-After", "1")], "")));
    assert!(matches!(client.repositories().await, Err(ForgeError::RateLimited(_))));
    forge.recover();
    eventually(DEADLINE, async || client.repositories().await.ok()).await;
    forge
        .fail(Fault::Route("/repos", response(403, &[], r#"{"message": "You have exceeded a secondary rate limit"}"#)));
    assert!(matches!(client.repositories().await, Err(ForgeError::RateLimited(_))));
}

#[tokio::test]
async fn the_token_reaches_only_the_configured_address() {
    let other = Receiver::accepting().await;
    for dialect in Dialect::ALL {
        let (forge, client) = start(dialect, &["acme/a"]).await;
        let strict = ForgeSettings { allow_private: false, ..settings(&forge, dialect, "acme") };
        let refused = Client::new(&strict, &TOKEN.into()).repositories().await;
        assert!(
            matches!(&refused, Err(ForgeError::Rejected(text)) if text.to_string().contains("--allow-private")),
            "{refused:?}"
        );
        assert_eq!(forge.counts().api, 0);

        forge.update("acme/a", |repository| repository.clone_url = Some(other.url("/acme/a.git")));
        assert_eq!(client.repositories().await.unwrap()[0].clone_url.as_str(), format!("{}/acme/a.git", forge.url()));
        let link = format!("<{}>; rel=\"next\"", other.url("/repos?page=2"));
        forge.fail(Fault::Route("&page=1", response(200, &[("Link", link.as_str())], "[]")));
        assert_eq!(names(&client).await, "");
        let echo = response(403, &[], &format!(r#"{{"message": "{TOKEN} is not allowed"}}"#));
        for rejection in [MockResponse::RedirectTo(other.url("/")), echo] {
            forge.fail(Fault::Route("/api/", rejection));
            let listed = client.repositories().await;
            assert!(
                matches!(&listed, Err(ForgeError::Rejected(text)) if !text.to_string().contains(TOKEN)),
                "{listed:?}"
            );
        }
        forge.recover();
        forge.set_token("renewed");
        assert!(matches!(client.repositories().await, Err(ForgeError::Rejected(_))));
    }
    assert_eq!(other.connections(), 0);
}

#[tokio::test]
async fn statuses_and_check_runs_have_the_four_states() {
    use StatusState::{Error, Failure, Pending, Success};
    for dialect in Dialect::ALL {
        let (forge, client) = start(dialect, &[]).await;
        let id = forge.create("acme/app");
        forge.set_page_size_max(3);
        for (state, conclusion) in [
            ("pending", None),
            ("success", Some("neutral")),
            ("failure", Some("failure")),
            ("error", Some("timed_out")),
        ] {
            forge.add_status("acme/app", SHA, state, state);
            forge.set_check_run("acme/app", SHA, state, conclusion);
        }
        let statuses = client.statuses(id, "acme/app", SHA).await.unwrap().statuses;
        let runs = client
            .results(id, "acme/app", SHA, true, &LatestRuns::default())
            .await
            .unwrap()
            .statuses
            .split_off(statuses.len());
        assert_eq!(runs.is_empty(), dialect != Dialect::Github);
        for found in [statuses].into_iter().chain((!runs.is_empty()).then_some(runs)) {
            assert_eq!(Vec::from_iter(found.iter().map(|status| status.state)), [Error, Failure, Success, Pending]);
            assert!(
                found.iter().all(|status| status.context == status.state.to_string() && status.target_url.is_some())
            );
        }
    }
}

#[tokio::test]
async fn github_lists_and_repeats_the_deliveries_of_a_hook() {
    let (forge, client) = start(Dialect::Github, &[]).await;
    let receiver = Receiver::accepting().await;
    forge.set_hook(&receiver.url("/-/hooks/ours"), "secret");
    forge.set_page_size_max(2);
    for body in ["1", "2", "3"] {
        forge.send_hook("issues", body).await;
    }
    assert_eq!(client.find_hook("/-/hooks/theirs").await, Ok(None));
    let hook = client.find_hook("/-/hooks/ours").await.unwrap().unwrap();
    let newest = client.deliveries(hook.id, None).await.unwrap();
    let oldest = client.deliveries(hook.id, newest.next.as_deref()).await.unwrap();
    assert_eq!((newest.deliveries.len(), oldest.deliveries.len(), oldest.next.is_none()), (2, 1, true));
    client.redeliver(hook.id, oldest.deliveries[0].id).await.unwrap();
    let repeated = receiver.wait_for(4).await.remove(3);
    assert_eq!(
        (repeated.text(), repeated.header("x-github-delivery")),
        ("1", Some(oldest.deliveries[0].guid.as_str()))
    );
}
