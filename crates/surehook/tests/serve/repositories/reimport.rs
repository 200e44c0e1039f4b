//! Importing a repository that was detached or moved.

use serde_json::json;

use super::support::{Fixture, assert_contains};

#[tokio::test]
async fn a_reimported_repository_keeps_its_id_and_endpoints() {
    let test = Fixture::new().await;
    let path = test.import().await;
    test.push(&path).await;
    test.world.run(&["repo", "detach", "app"]);
    let unwatched = test.push(&path).await;
    let warnings = test.stderr(0, &["repo", "import", &path, "--name", "app"]);
    assert_eq!(test.world.json(&["repo", "show", "app"])["repository_id"], test.webhook(1).await["repository"]["id"]);
    assert_contains(&warnings, "1 ref changed while app was detached");
    let commit = test.push(&path).await;
    let webhook = test.webhook(2).await;
    assert_eq!((&webhook["before"], &webhook["after"]), (&json!(unwatched), &json!(commit)));
    assert_eq!(
        (&webhook["sequence"], &webhook["sequence_epoch"]),
        (&json!(2), &test.webhook(1).await["sequence_epoch"])
    );
}

#[tokio::test]
async fn sending_existing_refs_again_uses_new_event_ids() {
    let test = Fixture::new().await;
    let path = test.import().await;
    test.push(&path).await;
    test.world.run(&["repo", "detach", "app"]);
    assert_eq!(test.world.json(&["repo", "import", &path, "--name", "renamed", "--send-existing"])["resumed"], true);
    let (first, second) = (test.webhook(1).await, test.webhook(2).await);
    assert_eq!((&first["before"], &first["after"]), (&second["before"], &second["after"]));
    assert_ne!(first["event_id"], second["event_id"]);
}

#[tokio::test]
async fn a_moved_repository_keeps_its_cursor_with_or_without_a_detach() {
    let test = Fixture::new().await;
    let mut path = test.import().await;
    let mut before = test.push(&path).await;
    let id = test.webhook(1).await["repository"]["id"].clone();
    for (number, detach) in [(2, "never"), (3, "after"), (4, "before")] {
        let detach_at = |moment| (moment == detach).then(|| test.world.run(&["repo", "detach", "app"]));
        detach_at("before");
        let moved = format!("{path}.{number}");
        std::fs::rename(&path, &moved).unwrap();
        detach_at("after");
        let after = test.push(&moved).await;
        assert_eq!(test.world.json(&["repo", "import", &moved, "--name", "app"])["repository_id"], id, "{detach}");
        let webhook = test.webhook(number).await;
        assert_eq!((&webhook["before"], &webhook["after"]), (&json!(before), &json!(after)), "{detach}");
        (path, before) = (moved, after);
    }
}

#[tokio::test]
async fn an_unrelated_repository_does_not_inherit_endpoints() {
    let test = Fixture::new().await;
    let path = test.import().await;
    test.push(&path).await;
    test.world.run(&["repo", "detach", "app"]);
    let other = test.world.git.init_bare("other.git").await;
    let warnings = test.stderr(0, &["repo", "import", other.path().to_str().unwrap(), "--name", "app"]);
    assert_contains(&warnings, "endpoint ci matches nothing");
    assert_contains(&test.stderr(1, &["repo", "import", &path]), "already");
    let restored = test.world.json(&["repo", "import", &path, "--name", "original"]);
    assert_eq!(restored["repository_id"], test.webhook(1).await["repository"]["id"]);
}

#[tokio::test]
async fn a_failed_reimport_can_be_repeated() {
    let test = Fixture::new().await;
    let path = test.import().await;
    test.world.run(&["repo", "detach", "app"]);
    let broken = format!("{path}/refs/heads/broken");
    std::fs::write(&broken, "not an id\n").unwrap();
    test.stderr(1, &["repo", "import", &path]);
    assert!(!std::fs::read_to_string(format!("{path}/config")).unwrap().contains("surehook"));
    std::fs::remove_file(broken).unwrap();
    assert_eq!(test.world.json(&["repo", "import", &path])["resumed"], true);
}

#[tokio::test]
async fn a_repository_with_an_unreadable_index_is_not_taken_for_another() {
    let test = Fixture::new().await;
    let path = test.import().await;
    test.push(&path).await;
    let id = test.webhook(1).await["repository"]["id"].clone();
    test.world.run(&["repo", "detach", "app"]);
    test.world.git.at(&path).ok(["repack", "-a", "-d", "-q"]).await;

    let files = std::fs::read_dir(format!("{path}/objects/pack")).unwrap();
    let index = files.map(|file| file.unwrap().path()).find(|file| file.extension().unwrap() == "idx").unwrap();
    let intact = index.with_extension("intact");
    std::fs::rename(&index, &intact).unwrap();
    std::fs::write(&index, "damaged").unwrap();
    let import = ["repo", "import", &path, "--name", "renamed"];
    assert_contains(&test.stderr(1, &import), "cannot read the objects");

    std::fs::rename(&intact, &index).unwrap();
    assert_eq!(test.world.json(&import)["repository_id"], id);
}
