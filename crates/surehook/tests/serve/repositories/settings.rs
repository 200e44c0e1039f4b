//! Repository URLs, and warnings about scopes and grants that match nothing.

use super::support::{Fixture, assert_contains};
use crate::world::World;

#[tokio::test]
async fn the_default_clone_url_works_and_overrides_can_be_reset() {
    let test = Fixture::new().await;
    let defaults = test.world.json(&["repo", "create", "team/app"]);
    test.push(&defaults["clone_url"].as_str().unwrap().replace("//", &format!("//ci:{}@", test.token))).await;
    assert_ne!(test.world.json(&["repo", "create", "other"])["forge_id"], defaults["forge_id"]);
    let overrides = [
        ("--web-url", "web_url", "https://git.example.com/team/app"),
        ("--clone-url", "clone_url", "https://git.example.com/team/app.git"),
        ("--ssh-url", "ssh_url", "git@git.example.com:team/app.git"),
        ("--forge-id", "forge_id", "9000000000"),
    ];
    for (flag, _, value) in overrides {
        test.world.run(&["repo", "set", "team/app", flag, &format!(" {value}\n")]);
    }
    for (flag, field, value) in overrides {
        assert_eq!(test.world.json(&["repo", "show", "team/app"])[field].to_string().trim_matches('"'), value);
        assert_eq!(test.world.json(&["repo", "set", "team/app", flag, ""])[field], defaults[field]);
    }
    for (option, reason) in [
        ("--web-url=git.example.com/app", "http://"),
        ("--web-url=https://", "http://"),
        ("--clone-url=https://token@git.example.com/app.git", "credentials"),
        ("--clone-url=app.git", "Git URL"),
        ("--ssh-url=https://git.example.com/app.git", "ssh://"),
        ("--forge-id=0", "positive"),
        ("--json", "required"),
    ] {
        assert_contains(&test.stderr(2, &["repo", "set", "team/app", option]), reason);
    }
}

#[tokio::test]
async fn commands_use_the_public_url_of_the_last_server() {
    let world = World::new().await;
    assert_eq!(world.json(&["repo", "create", "app"])["web_url"], "http://127.0.0.1:8080/app");
    let config = world.data().join("surehook.toml");
    std::fs::write(&config, "public_url = 'https://example.com/git/'").unwrap();
    let serve = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
    for (options, expected) in [
        (&[][..], "https://example.com/git/app.git"),
        (&["--public-url", "http://[::1]:81"], "http://[::1]:81/app.git"),
    ] {
        drop(world.start_with(&world.database_url, &[&serve, options].concat()));
        assert_eq!(world.json(&["repo", "show", "app"])["clone_url"], expected);
    }
}

#[tokio::test]
async fn a_grant_that_matches_nothing_is_reported() {
    let test = Fixture::new().await;
    test.create("team/sub/app");
    for (grant, warns) in
        [("taem/*", true), ("team/sub", true), ("team/*", false), ("team/sub/app.git", false), ("*", false)]
    {
        let warnings = test.stderr(0, &["token", "create", "--read", grant]);
        assert_eq!(warnings.contains("matches nothing"), warns, "{grant}: {warnings}");
        let created = test.world.json(&["token", "create", "--read", grant]);
        assert_eq!(created["warnings"].as_array().unwrap().len(), usize::from(warns), "{grant}");
    }
}

#[tokio::test]
async fn an_endpoint_that_matches_nothing_is_reported() {
    let test = Fixture::new().await;
    test.create("team/app");
    let assert_flagged = |expected: usize| {
        for (command, phrase) in [(&["doctor"][..], "matches nothing: "), (&["endpoint", "list"], "matches nothing")] {
            let output = test.world.command(&test.world.database_url, command).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout);
            assert_eq!(text.matches(phrase).count(), expected, "{text}");
        }
    };
    let url = format!("http://{}/", test.server.address);
    let add = ["endpoint", "add", "typo", "--repo", "taem/*", "--url", &url, "--allow-private"];
    assert_contains(&test.stderr(0, &add), "no repository in taem/*");
    assert_contains(&test.stderr(0, &["endpoint", "set", "typo", "--repo", "tea/*"]), "no repository in tea/*");
    assert_flagged(1);
    test.world.run(&["endpoint", "set", "typo", "--repo", "team/*"]);
    assert_flagged(0);
    assert_contains(&test.stderr(0, &["repo", "delete", "team/app"]), "endpoint ci matches nothing");
    assert_flagged(2);
}
