//! A grant of one exact name ends with its hosted repository.

use serde_json::json;

use super::support::Fixture;

/// Whether a token may push, read, view and report statuses.
type Access = [bool; 4];
const ALL: Access = [true; 4];
const NONE: Access = [false; 4];

/// One token for each kind of grant.
struct Tokens([String; 4]);

impl Tokens {
    fn new(test: &Fixture, pattern: &str) -> Self {
        Self(
            ["--push", "--read", "--view", "--status"].map(|grant| {
                test.world.json(&["token", "create", grant, pattern])["token"].as_str().unwrap().to_owned()
            }),
        )
    }

    fn access(&self, test: &Fixture, name: &str) -> Access {
        let [push, read, view, status] = &self.0;
        // A mirror refuses every push, so the token with the push grant also fetches.
        let can_fetch = |token: &str| {
            let path = format!("/{name}.git/info/refs?service=git-upload-pack");
            test.world.head(&test.server, &path, Some(token)).0 == 200
        };
        let can_get = |token: &str, path: String| {
            let url = format!("http://{}{path}", test.server.address);
            crate::http::request("GET", &url, &[format!("Authorization: Bearer {token}")], b"").status == 200
        };
        [
            can_fetch(push),
            can_fetch(read),
            can_get(view, format!("/api/v1/events?repository={name}")),
            can_get(status, format!("/api/v3/repos/{name}")),
        ]
    }
}

#[tokio::test]
async fn the_token_of_a_deleted_repository_cannot_push_to_the_next_one() {
    let test = Fixture::new().await;
    let url = test.world.repository(&test.server, "app");
    test.push(&url).await;
    test.world.run(&["repo", "delete", "app"]);
    test.world.run(&["repo", "create", "app"]);

    let refused = test.work().run(["push", &url, "main"]).await;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("surehook token create"), "{refused:?}");
    assert!(!refused.status.success());
    assert_eq!(test.world.json(&["token", "list"])[0]["push"], json!([]));
}

#[tokio::test]
async fn exact_grants_follow_a_rename_end_with_a_deletion_and_return_with_an_undeletion() {
    let test = Fixture::new().await;
    let id = test.create("team/old");
    let [exact, glob] = ["team/old", "team/*"].map(|pattern| Tokens::new(&test, pattern));
    test.world.run(&["repo", "rename", "team/old", "team/app"]);
    assert_eq!(exact.access(&test, "team/app"), ALL);

    test.world.run(&["repo", "delete", "team/app"]);
    test.world.run(&["repo", "undelete", "team/app"]);
    assert_eq!(exact.access(&test, "team/app"), ALL);

    test.world.run(&["repo", "delete", "team/app"]);
    let early = Tokens::new(&test, "team/app");
    test.world.run(&["repo", "create", "team/app"]);
    assert_eq!([&exact, &glob, &early].map(|tokens| tokens.access(&test, "team/app")), [NONE, ALL, ALL]);

    assert_eq!(test.stderr(0, &["repo", "undelete", &id, "--name", "team/back"]).matches("did not cover").count(), 0);
    test.world.run(&["repo", "rename", "team/back", "team/last"]);
    assert_eq!([&exact, &early].map(|tokens| tokens.access(&test, "team/last")), [ALL, NONE]);
    assert_eq!(exact.access(&test, "team/app"), NONE);
}

#[tokio::test]
async fn an_inherited_grant_returns_only_under_its_own_name() {
    let test = Fixture::new().await;
    test.create("team/old");
    let inherited = Tokens::new(&test, "team/app");
    test.world.run(&["repo", "rename", "team/old", "team/app"]);
    for (name, expected) in [("team/app", ALL), ("team/other", NONE)] {
        test.world.run(&["repo", "delete", "team/app"]);
        test.world.run(&["repo", "undelete", "team/app", "--name", name]);
        assert_eq!(inherited.access(&test, name), expected, "{name}");
    }
}

#[tokio::test]
async fn grants_stay_for_a_repository_that_is_followed_or_imported_again() {
    let test = Fixture::new().await;
    let upstream = format!("file://{}", test.work().path().display());
    let path = test.world.git.init_bare("imported.git").await.path().to_str().unwrap().to_owned();
    for (name, add, remove) in
        [("team/mirror", ["follow", &upstream], "delete"), ("team/imported", ["import", &path], "detach")]
    {
        let add = [&["repo"], &add[..], &["--name", name]].concat();
        test.world.run(&add);
        let tokens = Tokens::new(&test, name);
        test.world.run(&["repo", remove, name]);
        test.world.run(&add);
        assert_eq!(tokens.access(&test, name), ALL, "{name}");
    }
}

#[tokio::test]
async fn grants_stay_after_a_failed_creation() {
    let test = Fixture::new().await;
    let tokens = Tokens::new(&test, "team/app");
    let stray = test.directory("team/app");
    std::fs::create_dir_all(stray.join("in-the-way")).unwrap();
    test.stderr(1, &["repo", "create", "team/app"]);
    std::fs::remove_dir_all(stray).unwrap();
    test.create("team/app");
    assert_eq!(tokens.access(&test, "team/app"), ALL);
}
