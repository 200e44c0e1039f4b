//! A server's polls when a host hangs, and when `forge add` is killed.

use std::process::Stdio;

use surehook_testkit::forge::{Dialect, Fault, MockForge};
use surehook_testkit::receiver::MockResponse;
use surehook_testkit::{DEADLINE, eventually};
use tokio_util::sync::CancellationToken;

use super::Site;

#[tokio::test(flavor = "multi_thread")]
async fn the_server_completes_a_killed_add_and_sends_only_later_pushes() {
    let site = Site::new(Dialect::Gitea).await;
    site.create("acme/idle", &["v1"]);
    site.create("acme/busy", &["v1"]);
    let release = CancellationToken::new();
    site.mock.fail(Fault::Route(".git/", MockResponse::status(503).held_until(&release)));
    let mut add = site.command("forge add acme {forge} --org acme").stderr(Stdio::null()).spawn().unwrap();
    eventually(DEADLINE, async || (site.mock.counts().git > 0).then_some(())).await;
    add.kill().unwrap();
    add.wait().unwrap();
    site.mock.recover();
    release.cancel();

    site.world
        .until(
            "a later second",
            "SELECT count(*) FROM forges WHERE greatest(created_at, last_success_at) < now() - interval '2 seconds'",
        )
        .await;
    site.mock.commit("acme/busy", "topic");
    site.world.sql.execute("UPDATE forges SET next_listing_at = now() - interval '1 hour'", &[]).await.unwrap();
    let doctor = site.command("doctor --json").output().unwrap();
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("its listing is overdue"), "{doctor:?}");
    let _server = site.serve("");
    site.world.until("both clones", "SELECT bool_and(is_cloned)::integer::bigint FROM remotes").await;
    assert_eq!(site.events().await, ["acme/busy created topic"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_host_leaves_a_poll_slot_to_the_others() {
    let (site, hung) = (Site::new(Dialect::Gitea).await, MockForge::start(Dialect::Gitea).await);
    for number in 0..4 {
        hung.create(&format!("acme/{number}"));
        site.run(&format!("repo follow {}/acme/{number}.git --token-file {{token}}", hung.url()));
    }
    site.create("team/app", &[]);
    site.run("repo follow {url}/team/app.git --token-file {token} --interval 1s");
    let before = hung.counts().git;
    hung.fail(Fault::Hang);
    let _server = site.serve("polls_max = 4");
    eventually(DEADLINE, async || (hung.counts().git >= before + 3).then_some(())).await;

    site.mock.commit("team/app", "main");
    site.world.until_push_events(1).await;
    let started = (hung.counts().git - before) as i64;
    let timed_out = site.world.count("SELECT sum(failures) FROM remotes").await;
    assert!(started <= 3 + timed_out, "{started} polls of the hung host started, and {timed_out} timed out");
    hung.recover();
}
