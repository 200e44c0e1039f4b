//! The text that `endpoint add` and `endpoint set` print about secrets and changes.

use std::process::Command;

use surehook_webhook::Secret;

use crate::world::World;

/// No test here sends a request.
const URL: &str = "http://127.0.0.1:1/";
const HEX_SECRET: &str = "8f3a1c5e7b9d2f4061a3c5e7092b4d6f8f3a1c5e7b9d2f4061a3c5e7092b4d6f";
const ADVICE: &str = "Standard Webhooks library";

fn add(world: &World, name: &str, options: &[&str]) -> String {
    world.run(&[&["endpoint", "add", name, "--repo", "*", "--url", URL, "--allow-private"], options].concat())
}

/// The rows that `endpoint set` prints, with single spaces.
fn changed_rows(world: &World, options: &[&str]) -> Vec<String> {
    let text = world.run(&[&["endpoint", "set", "ci"], options].concat());
    let rows = text.strip_prefix("Updated endpoint ci.").unwrap().split("For all its settings").next().unwrap();
    rows.trim().lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
}

#[tokio::test]
async fn a_plain_secret_comes_with_the_command_that_converts_it() {
    let world = World::new().await;
    let standard_form = Secret::parse(HEX_SECRET).unwrap().standard_form();
    let text = add(&world, "plain", &["--secret", HEX_SECRET]);
    assert!(!text.contains(HEX_SECRET) && !text.contains(&standard_form), "{text}");
    let (_, command) = text.split_once("this prints that form: ").unwrap();
    let output = Command::new("sh").args(["-c", command]).env("SECRET", HEX_SECRET).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap().trim_end(), standard_form);

    assert!(!add(&world, "generated", &[]).contains(ADVICE));
    assert!(!add(&world, "standard", &["--secret", &standard_form]).contains(ADVICE));
    assert!(!add(&world, "forge", &["--secret", HEX_SECRET, "--format", "gitea"]).contains(ADVICE));
    assert!(world.run(&["endpoint", "set", "generated", "--secret", HEX_SECRET]).contains(ADVICE));
}

#[tokio::test]
async fn a_slack_endpoint_shows_its_secret_only_in_json() {
    let world = World::new().await;
    let text = add(&world, "chat", &["--format", "slack"]);
    assert!(!text.contains("secret") && !text.contains("whsec_"), "{text}");
    assert!(add(&world, "chat-json", &["--format", "slack", "--json"]).contains("whsec_"));
}

#[tokio::test]
async fn set_prints_only_the_rows_that_changed() {
    let world = World::new().await;
    add(&world, "ci", &[]);
    let cases: [(&[&str], &[&str]); 8] = [
        (&["--max-attempts", "9", "--rate-max", "3"], &["max attempts 9", "rate max 3 per second"]),
        (&["--max-attempts", "9"], &[]),
        (&["--header", "X-Key: first"], &["header X-Key: ***"]),
        (&["--header", "X-Key: second"], &["header X-Key: ***"]),
        (&["--event-type", "paid"], &["event types paid"]),
        (&["--event-type", "sent"], &["event types sent", "removed event types paid"]),
        (&["--no-headers"], &["header (not set)"]),
        (&["--secret", HEX_SECRET], &["secret replaced"]),
    ];
    for (options, expected) in cases {
        assert_eq!(changed_rows(&world, options), expected, "{options:?}");
    }
}

#[tokio::test]
async fn the_name_of_a_file_as_the_secret_gets_a_warning() {
    let world = World::new().await;
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("secret.txt"), HEX_SECRET).unwrap();
    let add = ["endpoint", "add", "ci", "--repo", "*", "--url", URL, "--allow-private"];
    let set = ["endpoint", "set", "ci"];
    for (command, option, is_warned) in
        [(&add[..], "--secret", true), (&set, "--secret", true), (&set, "--secret-file", false)]
    {
        let mut program = world.command(&world.database_url, command);
        let output = program.args([option, "secret.txt"]).current_dir(directory.path()).output().unwrap();
        let warnings = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && !warnings.contains("secret.txt"), "{warnings}");
        assert_eq!(warnings.contains("use --secret-file"), is_warned, "{command:?} {option}: {warnings}");
    }
}

#[tokio::test]
async fn a_secret_in_place_of_its_file_is_not_printed() {
    let world = World::new().await;
    let key = format!("-----BEGIN PRIVATE KEY-----\n{HEX_SECRET}\n-----END PRIVATE KEY-----");
    for arguments in [
        &["repo", "follow", URL, "--token-file", HEX_SECRET][..],
        &["repo", "follow", URL, "--ssh-key-file", &key],
        &["repo", "follow", URL, &format!("--ssh-key-file={key}")],
        &["endpoint", "set", "ci", &format!("--client-cert-file={key}")],
    ] {
        let output = world.command(&world.database_url, arguments).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.contains("***") && !error.contains(HEX_SECRET), "{error}");
    }
}
