//! A GitHub App as the credential, and the rate limits that GitHub keeps apart.

use std::time::Duration;

use jiff::SignedDuration;
use secrecy::ExposeSecret as _;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::ForgeError;
use surehook_testkit::forge::{APP_ID, APP_KEY, Dialect, Fault, Installation, MockForge, OTHER_APP_KEY};
use surehook_testkit::receiver::MockResponse;

use super::{HOUR, SHA, names, settings, start};
use crate::{AppKey, Client, Credential};

const MINUTE: Duration = Duration::from_secs(60);

fn app_client(forge: &MockForge, owner: &str, app_id: i64, pem: &str) -> Client {
    Client::new(&settings(forge, Dialect::Github, owner), &Credential::App(AppKey { app_id, pem: pem.into() }))
}

/// The organization `acme` with the private repository `acme/a`, and a client of its app.
async fn installed() -> (MockForge, Client) {
    let (forge, _) = start(Dialect::Github, &["acme/a"]).await;
    forge.install_app("acme");
    let client = app_client(&forge, "acme", APP_ID, APP_KEY);
    (forge, client)
}

/// The message of a listing that the forge must refuse, in a way that holds the polls.
async fn refusal(client: &Client) -> String {
    let error = client.repositories().await.unwrap_err();
    assert!(matches!(error, ForgeError::Rejected(_)) && error.cause() == Cause::CredentialsRejected, "{error:?}");
    error.to_string()
}

#[test]
fn only_an_rsa_private_key_is_accepted() {
    let check = |pem: &str| AppKey { app_id: APP_ID, pem: pem.into() }.check();
    for pem in [APP_KEY, OTHER_APP_KEY, &APP_KEY.replace('\n', "\r\n"), &APP_KEY.replace('\n', "\\n")] {
        assert_eq!(check(pem), Ok(()));
    }
    for pem in ["", "ghp_token", &APP_KEY[..800]] {
        assert!(check(pem).unwrap_err().contains("the whole .pem file"));
    }
    let other_kind = "-----BEGIN EC PRIVATE KEY-----\nMAA=\n-----END EC PRIVATE KEY-----\n";
    assert!(check(other_kind).unwrap_err().contains("RSA key"));
}

#[tokio::test]
async fn an_app_lists_a_users_private_repositories_without_the_routes_of_users() {
    let (forge, _) = start(Dialect::Github, &["ada/private", "ada/public", "bob/private"]).await;
    forge.update("ada/public", |repository| repository.is_private = false);
    forge.set_page_size_max(1);
    forge.install_app("ada");
    let client = app_client(&forge, "ada", APP_ID, APP_KEY);
    assert_eq!(names(&client).await, "ada/private ada/public");
    let refused = client.api.get("/user/repos", |_| Some(())).await.map(drop).unwrap_err().to_string();
    assert!(refused.contains("HTTP 403"), "{refused}");
}

#[tokio::test]
async fn a_token_is_shared_and_renewed_before_its_end_and_after_a_401() {
    let (forge, client) = installed().await;
    let (listed, for_git) = tokio::join!(names(&client), client.git_token());
    assert_eq!((listed.as_str(), forge.app_tokens_issued()), ("acme/a", 1));
    let first = for_git.unwrap();
    assert!(first.expose_secret().len() > 500);

    // The first listing shows the client the forge's new time.
    forge.pass_time(45 * MINUTE);
    names(&client).await;
    names(&client).await;
    assert_eq!(forge.app_tokens_issued(), 1);
    forge.pass_time(10 * MINUTE);
    names(&client).await;
    forge.fail(Fault::Route("/access_tokens", MockResponse::status(503)));
    assert_eq!(client.git_token().await.unwrap().expose_secret(), first.expose_secret(), "it is still valid");
    forge.recover();
    assert_ne!(client.git_token().await.unwrap().expose_secret(), first.expose_secret());
    assert_eq!(forge.app_tokens_issued(), 2);

    forge.pass_time(2 * HOUR);
    assert_eq!((names(&client).await.as_str(), forge.app_tokens_issued()), ("acme/a", 3));
    forge.revoke_app_tokens();
    assert_eq!((names(&client).await.as_str(), forge.app_tokens_issued()), ("acme/a", 4));

    forge.set_token_expiry(client.clock().map(|now| now + SignedDuration::from_hours(1)));
    names(&client).await;
    assert_eq!(client.token_expiry().await, Ok(None), "nobody has to renew it");
}

#[tokio::test]
async fn refusals_of_git_do_not_obtain_a_token_for_each_repository() {
    let (forge, client) = installed().await;
    let first = client.git_token().await.unwrap();
    let second = client.replace_git_token(&first).await.unwrap().unwrap();
    let for_another_poll = client.replace_git_token(&first).await.unwrap().unwrap();
    assert_eq!(for_another_poll.expose_secret(), second.expose_secret());
    assert!(client.replace_git_token(&second).await.unwrap().is_none());
    assert_eq!(forge.app_tokens_issued(), 2);
}

#[tokio::test]
async fn each_refusal_of_an_app_has_its_own_message() {
    let (forge, client) = installed().await;
    let assert_says = async |client: &Client, expected: &str| {
        let message = refusal(client).await;
        assert!(message.starts_with(expected), "{message}");
    };
    assert_says(&app_client(&forge, "acme", 7, APP_KEY), "the forge has no app with the id 7").await;
    assert_says(&app_client(&forge, "ada", APP_ID, APP_KEY), "the app is not installed in ada").await;
    for (installation, expected) in [
        (Installation::Suspended, "the app's installation in acme is suspended"),
        (Installation::Removed, "the app is not installed in acme"),
    ] {
        assert_eq!(names(&client).await, "acme/a");
        forge.set_installation(installation);
        assert_says(&client, expected).await;
        assert!(matches!(client.repository(1).await, Err(ForgeError::Rejected(_))), "it must not look deleted");
        forge.set_installation(Installation::Active);
    }

    forge.set_app_permissions(&["pull_requests"]);
    assert_says(&client, "the app lacks the permission contents=read").await;
    forge.set_app_permissions(&["contents"]);
    for minutes in [-20, 20] {
        forge.set_jwt_clock_offset(SignedDuration::from_mins(minutes));
        assert_says(&client, "the forge rejected the time of the app's request").await;
    }
    forge.set_jwt_clock_offset(SignedDuration::ZERO);
    forge.set_app_key(OTHER_APP_KEY);
    assert_says(&client, "the private key was revoked").await;
    assert_eq!(names(&app_client(&forge, "acme", APP_ID, OTHER_APP_KEY)).await, "acme/a");
}

#[tokio::test]
async fn the_forges_clock_replaces_a_wrong_one() {
    for hours in [-3, 3] {
        let (forge, client) = installed().await;
        forge.set_clock_offset(SignedDuration::from_hours(hours));
        assert_eq!(names(&client).await, "acme/a");
        assert_eq!(names(&client).await, "acme/a");
        assert_eq!(forge.app_tokens_issued(), 1);
    }
}

#[tokio::test]
async fn a_missing_permission_is_named_and_hides_no_pull_request() {
    let (forge, client) = installed().await;
    forge.set_app_permissions(&["contents"]);
    forge.open_pull("acme/a", SHA, SignedDuration::ZERO);
    assert!(client.pull_requests(None).await.unwrap().is_none(), "an empty search would look complete");
    for (result, permission) in [
        (client.pull_requests_of(1, "acme/a", None).await.map(drop), "pull_requests"),
        (client.statuses(1, "acme/a", SHA).await.map(drop), "statuses"),
    ] {
        let message = result.unwrap_err().to_string();
        assert!(message.starts_with(&format!("the app lacks the permission {permission}=read")), "{message}");
    }
    let (forge, client) = installed().await;
    forge.set_app_permissions(&["contents", "statuses"]);
    let message =
        client.results(1, "acme/a", SHA, true, &crate::LatestRuns::default()).await.unwrap().unreadable.unwrap();
    assert!(message.contains("invisible: the app lacks the permission checks=read"), "{message}");
    assert!(message.starts_with("GitHub Actions is invisible"), "{message}");
}

#[tokio::test]
async fn each_rate_limit_holds_only_its_own_routes() {
    let (forge, client) = installed().await;
    forge.throttle_searches(HOUR);
    for _ in 0..2 {
        assert!(matches!(client.pull_requests(None).await, Err(ForgeError::RateLimited(wait)) if wait > HOUR / 2));
        assert_eq!(names(&client).await, "acme/a");
    }
    assert_eq!(forge.counts().refused, 1);

    forge.set_allowance(0, HOUR);
    assert!(matches!(client.repositories().await, Err(ForgeError::RateLimited(_))));
    let token = client.git_token().await.unwrap();
    assert!(client.replace_git_token(&token).await.unwrap().is_some(), "Git still gets its tokens");
}

#[tokio::test]
async fn a_new_token_is_kept_until_the_forge_accepts_it() {
    let with_new_token = async |status| {
        let (forge, client) = installed().await;
        forge.refuse_new_app_tokens(status);
        let token = client.git_token().await.unwrap();
        let (listed, for_git) = tokio::join!(names(&client), client.replace_git_token(&token));
        assert_eq!(for_git.unwrap().unwrap().expose_secret(), token.expose_secret());
        assert_eq!((listed.as_str(), forge.app_tokens_issued()), ("acme/a", 1), "{status}");
    };
    tokio::join!(with_new_token(401), with_new_token(403), with_new_token(404));
}

#[tokio::test]
async fn a_new_permission_applies_once_the_installation_is_read() {
    let (forge, client) = installed().await;
    forge.set_app_permissions(&["contents"]);
    assert!(client.statuses(1, "acme/a", SHA).await.is_err());
    forge.set_app_permissions(&["contents", "statuses"]);
    assert!(client.app_setup("id", HOUR).await.unwrap().is_some());
    assert!(client.app_setup("id", HOUR).await.unwrap().is_none(), "it is not read at every listing");
    client.statuses(1, "acme/a", SHA).await.unwrap();
}

#[tokio::test]
async fn no_refusal_of_an_app_advises_a_token() {
    let (forge, client) = installed().await;
    for (route, status) in [("/installation", 403), ("/repos", 401), ("/repos", 403), ("/repos", 404)] {
        forge.fail(Fault::Route(route, MockResponse::status(status)));
        let message = client.repositories().await.unwrap_err().to_string();
        assert!(message.contains("the app") && !message.contains("token"), "{message}");
    }
}

#[tokio::test]
async fn requests_name_the_api_version_until_it_is_retired() {
    let (forge, client) = installed().await;
    let versions = || {
        let requests = forge.requests();
        Vec::from_iter(requests.iter().map(|request| request.header("x-github-api-version").map(str::to_owned)))
    };
    names(&client).await;
    let earlier = versions();
    assert!(earlier.iter().all(|version| version.as_deref() == Some("2022-11-28")), "{earlier:?}");
    forge.retire_api_version();
    assert_eq!([names(&client).await, names(&client).await], ["acme/a"; 2]);
    assert_eq!(versions()[earlier.len() + 1..], [None, None]);
}
