//! Ref filters of `surehook receive`.

use uuid::Uuid;

use crate::receiver_world::{Request, SECRET, push};
use crate::world::World;

const REFS: [&str; 5] =
    ["refs/heads/main", "refs/heads/wip/a", "refs/tags/v1", "refs/pull/7/head", "refs/merge-requests/7/head"];

/// Delivers a push to each of [`REFS`], and checks which start a build.
async fn assert_builds(filters: &[&str], built: &[&str]) {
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
}

#[tokio::test]
async fn only_selected_refs_are_built() {
    assert_builds(&["--branch", "main"], &REFS[..1]).await;
    assert_builds(&["--branch", "*", "--branch", "!wip/*", "--tag", "v*"], &[REFS[0], REFS[2]]).await;
}

#[tokio::test]
async fn a_pull_request_that_the_sender_has_selected_is_built_unless_it_is_filtered() {
    assert_builds(&[], &REFS).await;
    assert_builds(&["--ref", "!refs/merge-requests/*"], &REFS[..4]).await;
    assert_builds(&["--ref", "refs/pull/*"], &REFS[3..4]).await;
}
