//! `repo rename`.

use serde_json::json;
use surehook_testkit::eventually;

use super::support::{Fixture, assert_contains};
use crate::world::DEADLINE;

#[tokio::test]
async fn endpoints_and_grants_follow_a_rename() {
    let mut test = Fixture::new().await;
    let id = test.create("team/app");
    test.token = test.world.json(&["token", "create", "--push", "team/app"])["token"].as_str().unwrap().into();
    let first = test.push(&test.url("team/app")).await;
    test.subscribe("group", "team/*");
    test.world.run(&["token", "create", "--read", "team/*"]);

    let warnings = test.stderr(0, &["repo", "rename", "team/app", "other/deep/app"]);
    assert_contains(&warnings, "endpoint group covered team/app");
    assert_contains(&warnings, "read grant");
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
    test.push(&test.url("other/deep/app")).await;
    let webhook = test.webhook(2).await;
    assert_eq!((&webhook["before"], &webhook["repository"]["id"]), (&json!(first), &json!(id)));
    assert_contains(&webhook["repository"].to_string(), "other/deep/app");

    test.world.run(&["repo", "create", "team/app"]);
    let path = "/team/app.git/info/refs?service=git-upload-pack";
    assert_eq!(test.world.head(&test.server, path, Some(&test.token)).0, 403, "the grant left with the repository");
}

#[tokio::test]
async fn rename_drains_a_running_push_and_raises_no_alert() {
    let test = Fixture::new().await;
    test.create("app");
    test.assert_drains(&test.directory("app"), &test.url("app"), &["repo", "rename", "app", "new"]).await;
    assert_eq!(test.world.count("SELECT count(*) FROM alerts WHERE kind = 'repository_unavailable'").await, 0);
}

#[tokio::test]
async fn a_refused_rename_changes_nothing() {
    let test = Fixture::new().await;
    test.create("app");
    test.world.run(&["repo", "create", "taken"]);
    std::fs::create_dir(test.directory("stray")).unwrap();
    for (name, reason) in [("taken", "already"), ("stray", "already exists"), ("../outside", "not a valid")] {
        assert_contains(&test.stderr(1, &["repo", "rename", "app", name]), reason);
    }
    let commit = test.push(&test.url("app")).await;
    assert_eq!(test.webhook(1).await["after"], commit);
}

#[tokio::test]
async fn an_imported_repository_is_renamed_in_place() {
    let test = Fixture::new().await;
    let path = test.import().await;
    test.world.run(&["repo", "rename", "app", "team/new"]);
    test.push(&path).await;
    assert_contains(&test.webhook(1).await["repository"].to_string(), "team/new");
}

#[tokio::test]
async fn a_relative_link_survives_a_rename() {
    let test = Fixture::new().await;
    test.create("app");
    std::fs::rename(test.directory("app"), test.world.data().join("volume")).unwrap();
    std::os::unix::fs::symlink("../volume", test.directory("app")).unwrap();
    test.world.run(&["repo", "rename", "app", "team/app"]);
    assert!(test.directory("team/app").join("HEAD").is_file());
}

#[tokio::test]
async fn a_move_killed_before_its_commit_is_rolled_back() {
    let test = Fixture::new().await;
    test.create("app");
    test.world.run(&["repo", "create", "deleted"]);
    test.world.run(&["repo", "delete", "deleted"]);
    let sql = async |text| test.world.sql.batch_execute(text).await.unwrap();
    sql("CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(7); RAISE 'lost'; END $$;
         CREATE CONSTRAINT TRIGGER stall AFTER UPDATE ON repositories INITIALLY DEFERRED
             FOR EACH ROW WHEN (NEW.name = 'new') EXECUTE FUNCTION stall()").await;
    for arguments in [["repo", "rename", "app", "new"], ["repo", "undelete", "deleted", "--name=new"]] {
        sql("SELECT pg_advisory_lock(7)").await;
        let mut command = test.spawn(&arguments);
        eventually(DEADLINE, async || test.directory("new").exists().then_some(())).await;
        command.kill().unwrap();
        command.wait().unwrap();
        sql("SELECT pg_advisory_unlock(7)").await;
        eventually(DEADLINE, async || (!test.directory("new").exists()).then_some(())).await;
    }
    test.world.run(&["repo", "undelete", "deleted"]);
    test.world.until("recovery", "SELECT count(*) FROM repositories WHERE name = 'app' AND state = 'active'").await;
    let commit = test.push(&test.url("app")).await;
    assert_eq!(test.webhook(1).await["after"], commit);
}

#[tokio::test]
async fn an_earlier_grant_for_the_new_name_is_reported_and_does_not_follow_the_next_rename() {
    let test = Fixture::new().await;
    test.world.run(&["repo", "create", "app"]);
    let [stale, own, both] = [&["--push", "old"][..], &["--push", "app"], &["--push", "old", "--push", "app"]]
        .map(|grants| test.world.json(&[&["token", "create"], grants].concat()));

    let warnings = test.stderr(0, &["repo", "rename", "app", "old"]);
    let stale_id = stale["token_id"].as_str().unwrap();
    assert_contains(&warnings, &format!("the push grant of token {stale_id} did not cover app but covers old"));
    assert_eq!(warnings.lines().count(), 1, "{warnings}");

    assert_contains(&test.stderr(0, &["repo", "rename", "old", "new"]), &format!("{stale_id} covered old"));
    let path = "/new.git/info/refs?service=git-receive-pack";
    let statuses = [stale, own, both].map(|token| test.world.head(&test.server, path, token["token"].as_str()).0);
    assert_eq!(statuses, [403, 200, 200]);
}

#[tokio::test]
async fn grants_for_the_name_of_a_new_repository_are_reported() {
    let test = Fixture::new().await;
    let token = |grants: &[&str]| {
        test.world.json(&[&["token", "create"], grants].concat())["token_id"].as_str().unwrap().to_owned()
    };
    let id = token(&["--push", "created", "--read", "followed", "--status", "imported", "--read", "renamed"]);
    token(&["--push", "*"]);
    test.world.run(&["token", "revoke", &token(&["--push", "created"])]);
    let path = test.world.git.init_bare("imported.git").await.path().to_str().unwrap().to_owned();
    let url = format!("file://{}", test.work().path().display());
    for (access, arguments) in [
        ("push", &["repo", "create", "created"][..]),
        ("read", &["repo", "follow", &url, "--name", "followed"][..]),
        ("status", &["repo", "import", &path][..]),
    ] {
        let warnings = test.stderr(0, arguments);
        assert_contains(&warnings, &format!("the {access} grant of token {id} already names"));
        assert_eq!(warnings.matches("grant of token").count(), 1, "{warnings}");
    }
    test.world.run(&["repo", "detach", "imported"]);
    assert!(!test.stderr(0, &["repo", "import", &path]).contains("grant"), "it keeps its own grants");

    // The server logs the renames that it makes, whatever their cause.
    let mut rename = test.world.command(&test.world.database_url, &["repo", "rename", "created", "renamed"]);
    rename.args(["--server", &format!("http://{}", test.server.address)]).env("SUREHOOK_TOKEN", &test.token);
    let output = rename.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let log = test.world.log();
    assert_contains(&log, &format!("the read grant of token {id} now applies"));
    assert_eq!(log.matches("now applies").count(), 1, "{log}");
}
