//! Ref filters of `surehook receive`, and its warning about pull requests.

use uuid::Uuid;

use crate::receiver_world::{Request, SECRET, push};
use crate::world::World;

const REFS: [&str; 5] =
    ["refs/heads/main", "refs/heads/wip/a", "refs/tags/v1", "refs/pull/7/head", "refs/merge-requests/7/head"];

/// Delivers a push to each of [`REFS`], and checks which start a build and how many warnings are logged.
async fn assert_builds(filters: &[&str], built: &[&str], warnings: usize) {
    let world = World::new().await;
    let arguments = [&["receive", "--listen", "127.0.0.1:0", "--secret", SECRET, "--exec", "true"], filters].concat();
    let receiver = world.start_with(&world.database_url, &arguments);
    let address = receiver.address.parse().unwrap();
    for name in REFS {
        let request = Request::signed(Uuid::new_v4(), push().replace(REFS[0], name).as_bytes());
        let response = request.send(address);
        let expected = if built.contains(&name) { (202, "accepted") } else { (200, "skipped") };
        assert_eq!((response.status, response.json["status"].as_str().unwrap()), expected, "{name} {filters:?}");
        assert_eq!(request.without("webhook-signature").send(address).status, 401);
    }
    assert_eq!(world.count("SELECT count(*) FROM inbox_builds").await, built.len() as i64);
    let log = world.log();
    assert_eq!(log.matches("building a pull or merge request").count(), warnings, "{log}");
}

#[tokio::test]
async fn only_selected_refs_are_built() {
    assert_builds(&["--branch", "main"], &REFS[..1], 0).await;
    assert_builds(&["--branch", "*", "--branch", "!wip/*", "--tag", "v*"], &[REFS[0], REFS[2]], 0).await;
}

#[tokio::test]
async fn building_a_pull_request_warns_unless_it_was_selected() {
    assert_builds(&[], &REFS, 2).await;
    assert_builds(&["--ref", "!refs/merge-requests/*"], &REFS[..4], 1).await;
    assert_builds(&["--ref", "refs/pull/*"], &REFS[3..4], 0).await;
}
