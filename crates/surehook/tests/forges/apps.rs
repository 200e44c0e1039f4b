//! A server that follows an organization as a GitHub App.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_testkit::forge::{APP_ID, APP_KEY, Dialect, Fault};
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{DEADLINE, eventually};

use super::Site;

const APP: &str = "acme/app";
const MINUTE: Duration = Duration::from_secs(60);

/// Pushes, opens a pull request for that commit, and publishes a release of it. Each sends its webhook once.
/// Returns what the receiver must get, as `EVENT COMMIT`.
async fn work(site: &Site) -> [String; 3] {
    let mock = &site.mock;
    let before = mock.git(APP, ["rev-parse", "main"]);
    let commit = mock.commit(APP, "main");
    let repository = mock.repository_json(APP);
    mock.send_push_hook(APP, "refs/heads/main", &before, &commit).await;
    let number = mock.open_pull(APP, &commit, SignedDuration::ZERO);
    mock.send_pull_hook(&mock.pull_hook_body(APP, number, "opened")).await;
    let release = json!({ "release": { "target_commitish": commit }, "repository": repository });
    mock.send_hook("release", release.to_string()).await;
    ["push", "pull_request", "release"].map(|event| format!("{event} {commit}"))
}

/// Each distinct webhook as `EVENT COMMIT`, sorted. A repeated delivery has the same id, and counts once.
fn received(receiver: &Receiver) -> Vec<String> {
    let mut ids = BTreeSet::new();
    let mut webhooks = Vec::new();
    for request in receiver.requests() {
        if ids.insert(request.header("x-webhook-id").unwrap().to_owned()) {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            let places = ["/pull_request/head/sha", "/release/target_commitish", "/after"];
            let commit = places.iter().find_map(|place| body.pointer(place)?.as_str()).unwrap();
            webhooks.push(format!("{} {commit}", request.header("x-github-event").unwrap()));
        }
    }
    webhooks.sort();
    webhooks
}

async fn until_received(receiver: &Receiver, expected: &mut [String]) {
    expected.sort();
    eventually(DEADLINE, async || (received(receiver).len() >= expected.len()).then_some(())).await;
    assert_eq!(received(receiver), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_lost_in_three_renewals_a_restart_and_a_new_master_key() {
    let mut site = Site::new(Dialect::Github).await;
    let master_key = site.world.data().join("master");
    let master_path = master_key.to_str().unwrap();
    site.world.run(&["key", "generate", master_path]);
    site.world.environment.push(("SUREHOOK_MASTER_KEY_FILE", master_key.clone()));
    let (world, mock) = (&site.world, &site.mock);
    world.run(&["key", "encrypt"]);
    site.create(APP, &[]);
    mock.install_app("acme");
    let key_file = world.data().join("app.pem");
    std::fs::write(&key_file, APP_KEY).unwrap();
    let add = format!("forge add acme --kind github --url {{url}} --org acme --app-key-file {}", key_file.display());
    site.assert_fails(&format!("{add} --app-id Iv23liAbc"), "not the client ID");
    let added = site.run(&format!("{add} --app-id {APP_ID} --interval 1s"));
    assert_eq!(world.count("SELECT count(*) FROM forge_secrets WHERE secret LIKE '%PRIVATE KEY%'").await, 0);

    let receiver = Receiver::accepting().await;
    world.endpoint("pushes", "acme/*", &receiver.url("/"), &["--format=github"]);
    let relayed = ["--format=github", "--event-type=pull_request", "--event-type=release"];
    world.endpoint("others", "acme/*", &receiver.url("/"), &relayed);
    let mut server = site.serve("");
    site.set_hook(&server, &added);
    let mut expected = Vec::from(work(&site).await);
    until_received(&receiver, &mut expected).await;

    // The token is about to expire, then it has expired, and then it is revoked.
    let ends: [&dyn Fn(); 3] =
        [&|| mock.pass_time(55 * MINUTE), &|| mock.pass_time(61 * MINUTE), &|| mock.revoke_app_tokens()];
    for end_token in ends {
        let issued = mock.app_tokens_issued();
        end_token();
        expected.extend(work(&site).await);
        until_received(&receiver, &mut expected).await;
        eventually(DEADLINE, async || (mock.app_tokens_issued() > issued).then_some(())).await;
    }

    // Only the app's log of deliveries has the release that is published meanwhile.
    server.signal("TERM");
    server.ended().await;
    expected.extend(work(&site).await);
    assert_eq!(mock.deliveries().last().unwrap().status, 0);
    world.run(&["key", "generate", "--add", master_path]);
    world.run(&["key", "rotate"]);
    mock.pass_time(61 * MINUTE);
    // The new server has another port, so its recovery must wait for the webhook's new URL.
    mock.fail(Fault::Route("/app/hook", MockResponse::status(503)));
    let server = site.serve("");
    site.set_hook(&server, &added);
    mock.recover();
    until_received(&receiver, &mut expected).await;
    assert_eq!(site.run("forge show acme")["app_id"], APP_ID);
    let log = world.log();
    assert!(!log.contains("ghs_mock") && !log.contains("PRIVATE KEY"), "{log}");
}
