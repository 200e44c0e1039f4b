//! `--json` hides the credentials of endpoints, and its masks are never saved.

use serde_json::Value;
use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::{DEADLINE, World};

const PATH_TOKEN: &str = "hush0123456789ABCDEFGHIJ";
const HEADER: &str = "Authorization: Bearer hush-header";
/// A URL in a payload is data, and no credential of the endpoint.
const PAYLOAD: &str = r#"{"link":"https://shop.test/?page=2","total":1.10}"#;

#[tokio::test]
async fn no_command_prints_a_credential_in_json_unless_it_is_revealed() {
    let world = World::new().await;
    let server = world.serve();
    let receiver = Receiver::with_responses([], MockResponse::status(400)).await;
    let url = receiver.url(&format!("/services/{PATH_TOKEN}?key=hush-query"));
    world.endpoint("ci", "*", &url, &["--header", HEADER, "--max-attempts", "1"]);
    world.sql.execute("SELECT outbox_enqueue('Happened', 'a', $1::bytea)", &[&PAYLOAD.as_bytes()]).await.unwrap();
    let letter = eventually(DEADLINE, async || world.json(&["dlq", "list"]).get(0).cloned()).await;
    let delivery = letter["delivery_id"].as_str().unwrap();
    let event = world.json(&["delivery", "show", delivery])["event_id"].as_str().unwrap().to_owned();

    let admin = world.json(&["token", "create", "--admin"]);
    let json = |arguments: &[&str], is_remote: bool| {
        let mut command = world.command(&world.database_url, arguments);
        if is_remote {
            command.arg(format!("--server=http://{}", server.address));
            command.env("SUREHOOK_TOKEN", admin["token"].as_str().unwrap());
        }
        let output = command.arg("--json").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(serde_json::from_str::<Value>(&text).is_ok(), "{arguments:?}: {:?}", output.stderr);
        text
    };
    let with_url: [&[&str]; 8] = [
        &["endpoint", "list"],
        &["endpoint", "pause", "ci"],
        &["endpoint", "resume", "ci"],
        &["delivery", "list"],
        &["delivery", "show", delivery],
        &["delivery", "explain", delivery],
        &["dlq", "list"],
        &["dlq", "show", delivery],
    ];
    for (arguments, is_remote) in with_url.into_iter().flat_map(|arguments| [(arguments, false), (arguments, true)]) {
        let masked = json(arguments, is_remote);
        assert!(!masked.contains("hush") && masked.contains("/services/***?key=***"), "{arguments:?}: {masked}");
        assert!(json(&[arguments, &["--reveal"]].concat(), is_remote).contains(&url), "{arguments:?}");
    }
    let without_url: [&[&str]; 6] = [
        &["event", "show", &event],
        &["alert", "list"],
        &["audit", "list"],
        &["job", "list"],
        &["doctor"],
        &["export"],
    ];
    for arguments in without_url {
        assert!(!json(arguments, false).contains("hush"), "{arguments:?}");
    }
    let shown = json(&["dlq", "show", delivery], false);
    assert!(shown.contains("https://shop.test/?page=2") && shown.contains("1.10"), "{shown}");
}

#[tokio::test]
async fn a_mask_that_is_written_back_is_never_saved() {
    let world = World::new().await;
    let url = format!("http://127.0.0.1:9/{PATH_TOKEN}?key=hush-query");
    world.endpoint("ci", "*", &url, &["--header", HEADER]);
    let shown = world.json(&["endpoint", "show", "ci"]);
    let masked_url = shown["url"].as_str().unwrap();
    let masked_header = format!("Authorization: {}", shown["headers"]["Authorization"].as_str().unwrap());
    assert_eq!([masked_url, &masked_header], ["http://127.0.0.1:9/***?key=***", "Authorization: ***"]);

    world.run(&["endpoint", "set", "ci", "--url", masked_url, "--header", &masked_header]);
    let edited_url = masked_url.replace(":9/", ":10/");
    let copy = ["endpoint", "add", "copy", "--repo", "*", "--allow-private", "--url"];
    for arguments in [
        vec!["endpoint", "set", "ci", "--url", &edited_url],
        vec!["endpoint", "set", "ci", "--header", "X-Other: ***"],
        [&copy[..], &[masked_url]].concat(),
        [&copy[..], &[&url, "--header", &masked_header]].concat(),
    ] {
        let output = world.command(&world.database_url, &arguments).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("contains the mask"), "{arguments:?}: {output:?}");
    }
    let row = world.sql.query_one("SELECT url, headers ->> 'Authorization' FROM endpoints", &[]).await.unwrap();
    assert_eq!([row.get::<_, &str>(0), row.get(1)], [url.as_str(), "Bearer hush-header"]);
}
