//! `repo delete`, `undelete` and `detach`.

use serde_json::json;
use surehook_testkit::eventually;

use super::support::{Fixture, assert_contains};
use crate::world::DEADLINE;

#[tokio::test]
async fn delete_drains_a_running_push() {
    let test = Fixture::new().await;
    test.create("app");
    test.assert_drains(&test.directory("app"), &test.url("app"), &["repo", "delete", "app"]).await;
}

#[tokio::test]
async fn detach_drains_a_running_push_over_http_or_past_the_server() {
    for is_direct in [false, true] {
        let test = Fixture::new().await;
        let path = test.import().await;
        let url = if is_direct { path.clone() } else { test.url("app") };
        test.assert_drains(path.as_ref(), &url, &["repo", "detach", "app"]).await;
    }
}

#[tokio::test]
async fn force_skips_the_wait_and_warns() {
    let test = Fixture::new().await;
    test.create("app");
    let _paused = test.pause_push(&test.directory("app"), &test.url("app")).await;
    assert_contains(&test.stderr(0, &["repo", "delete", "app", "--force"]), "may not have been recorded");
}

#[tokio::test]
async fn undelete_restores_refs_identity_and_endpoints() {
    let mut test = Fixture::new().await;
    let id = test.create("team/app");
    let first = test.push(&test.url("team/app")).await;
    test.world.drained().await;
    test.world.run(&["repo", "delete", "team/app"]);
    assert!(!test.work().run(["ls-remote", &test.url("team/app")]).await.status.success());
    test.server.signal("TERM");
    test.server.ended().await;
    test.server = test.world.serve();

    assert_eq!(test.world.json(&["repo", "undelete", "team/app.git"])["repository_id"], id);
    test.push(&test.url("team/app")).await;
    let webhook = test.webhook(2).await;
    assert_eq!((&webhook["before"], &webhook["sequence"]), (&json!(first), &json!(2)));
    assert_eq!(test.world.json(&["repo", "trash"]), json!([]));
}

#[tokio::test]
async fn a_reused_name_belongs_to_the_new_repository() {
    let test = Fixture::new().await;
    let old = test.create("app");
    test.world.run(&["repo", "delete", "app"]);
    assert_contains(&test.stderr(0, &["repo", "create", "app"]), "endpoint set ci --repo app");
    assert_contains(&test.stderr(1, &["repo", "undelete", "app"]), "--name");
    assert_contains(&test.stderr(1, &["repo", "delete", "app", "--purge"]), &old);
    test.world.run(&["repo", "delete", "app"]);
    let newest = test.world.json(&["repo", "create", "app"]);
    test.world.run(&["repo", "delete", "app"]);
    assert_eq!(test.world.json(&["repo", "undelete", "app"])["repository_id"], newest["repository_id"]);
    assert_eq!(test.world.json(&["repo", "undelete", &old, "--name", "old/app"])["name"], "old/app");
    let commit = test.push(&test.url("old/app")).await;
    assert_eq!(test.webhook(1).await["after"], commit);
}

#[tokio::test]
async fn files_are_erased_on_request_or_after_seven_days() {
    let test = Fixture::new().await;
    for name in ["kept", "expired", "purged"] {
        test.world.run(&["repo", "create", name]);
        test.world.run(&["repo", "delete", name]);
    }
    test.stderr(1, &["repo", "delete", "purged"]);
    test.world.run(&["repo", "delete", "purged", "--purge"]);
    let age = "UPDATE repositories SET purge_after = purge_after - interval '1 hour' * CASE name WHEN 'kept' THEN 166 ELSE 170 END";
    test.world.sql.batch_execute(age).await.unwrap();
    let entries = |name| std::fs::read_dir(test.world.data().join("repositories").join(name)).unwrap().count();
    eventually(DEADLINE, async || (entries(".trash") == 1 && entries(".gone") == 0).then_some(())).await;
    for name in ["expired", "purged"] {
        assert_contains(&test.stderr(1, &["repo", "undelete", name]), "no deleted repository");
    }
    assert_eq!(test.world.json(&["repo", "undelete", "kept"])["state"], "active");
}

#[tokio::test]
async fn an_interrupted_delete_ends_in_the_trash() {
    let mut test = Fixture::new().await;
    let id = test.create("app");
    test.server.signal("TERM");
    test.server.ended().await;
    test.world.sql.batch_execute("UPDATE repositories SET state = 'deleting'").await.unwrap();
    test.server = test.world.serve();
    assert_eq!(test.world.json(&["repo", "undelete", "app"])["repository_id"], id);
}

#[tokio::test]
async fn purging_unrecorded_updates_needs_force() {
    let test = Fixture::new().await;
    test.create("app");
    test.push(&test.url("app")).await;
    let damaged = test.directory("app").join("refs/heads/damaged");
    std::fs::write(&damaged, "not an object id\n").unwrap();
    assert_contains(&test.stderr(1, &["repo", "delete", "app", "--purge"]), "--force");
    // Git accepts no push while a ref is damaged.
    std::fs::remove_file(&damaged).unwrap();
    let commit = test.push(&test.url("app")).await;
    assert_eq!(test.webhook(2).await["after"], commit, "the repository is still served");
    std::fs::write(&damaged, "not an object id\n").unwrap();
    test.world.run(&["repo", "delete", "app", "--purge", "--force"]);
    assert!(!test.directory("app").exists());
}
