//! Several processes that list and poll one connection.

use serde_json::{Value, json};
use surehook_testkit::forge::Dialect;

use super::Site;
use crate::world::NEVER;

#[tokio::test(flavor = "multi_thread")]
async fn two_servers_register_each_repository_once_and_send_each_event_once() {
    let site = Site::new(Dialect::Gitea).await;
    let (world, added) = (&site.world, site.run("forge add acme {forge} --org acme --interval 1s"));
    let data = tempfile::tempdir().unwrap();
    let environment = [("SUREHOOK_DATA", data.path().to_str().unwrap())];
    let servers =
        [site.serve(""), world.start_in(&world.database_url, &["serve", "--listen", "127.0.0.1:0"], &environment)];
    let names = ["acme/a", "acme/b", "acme/c", "acme/d"];
    for name in names {
        site.create(name, &[]);
    }
    world.until_push_events(4).await;
    assert_eq!(site.events().await, names.map(|name| format!("{name} created main")));

    let id = site.id("acme/d");
    site.mock.rename("acme/d", "acme/e");
    world.until("the rename", "SELECT count(*) FROM remotes WHERE url LIKE '%/acme/e.git'").await;
    let names = ["acme/a", "acme/b", "acme/c", "acme/e"];
    for name in names {
        site.mock.commit(name, "main");
    }
    // Both servers get the same webhook, as after a resend.
    site.set_hook(&servers[0], &added);
    let body = json!({ "repository": site.mock.repository_json("acme/a") }).to_string();
    let first = site.mock.send_hook("pull_request", body).await;
    site.set_hook(&servers[1], &added);
    assert_eq!([first.status, site.mock.resend(&first).await.status], [202, 202]);
    world.until_push_events(8).await;
    site.sync();
    assert_eq!(site.events().await, names.map(|name| format!("{name} updated main")));
    assert_eq!(world.count("SELECT count(*) FROM outbox_events WHERE event_type LIKE 'surehook.relay.%'").await, 1);
    assert_eq!((site.id("acme/e"), world.count("SELECT count(*) FROM repositories").await), (id, 4));
}

/// A connection with the repository `acme/app`, whose next regular poll is in a day. Returns the output of `forge add`.
async fn connect_for_a_day(site: &Site) -> Value {
    site.create("acme/app", &[]);
    let added = site.run("forge add acme {forge} --org acme --interval 1d");
    let sql =
        "UPDATE remotes SET next_poll_at = now() + interval '23 hours', last_poll_at = now() - interval '1 minute'";
    site.world.sql.batch_execute(sql).await.unwrap();
    added
}

async fn push_with_hook(site: &Site) {
    let before = site.mock.git("acme/app", ["rev-parse", "main"]);
    let after = site.mock.commit("acme/app", "main");
    assert_eq!(site.mock.send_push_hook("acme/app", "refs/heads/main", &before, &after).await.status, 202);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_of_another_process_wakes_the_server_that_has_the_mirror() {
    let mut site = Site::new(Dialect::Gitea).await;
    site.world.enable_loop_control();
    site.world.set_loop_interval("follow", NEVER);
    let world = &site.world;
    let added = connect_for_a_day(&site).await;
    let _polling = site.serve("");
    let data = tempfile::tempdir().unwrap();
    let environment = [("SUREHOOK_DATA", data.path().to_str().unwrap())];
    let receiving = world.start_in(&world.database_url, &["serve", "--listen", "127.0.0.1:0"], &environment);
    site.set_hook(&receiving, &added);

    push_with_hook(&site).await;
    world.until_push_events(1).await;
    world.until("the end of the poll", "SELECT count(*) FROM remotes WHERE last_poll_at = last_success_at").await;

    site.mock.commit("acme/app", "main");
    world.sql.batch_execute("UPDATE remotes SET next_poll_at = now()").await.unwrap();
    world.until("a poll to find the push", "SELECT count(*) FROM forge_awaited_refs").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for the scheduler's longest sleep"]
async fn a_lost_notification_only_delays_a_poll() {
    let site = Site::new(Dialect::Gitea).await;
    let added = connect_for_a_day(&site).await;
    site.world.sql.batch_execute("DROP FUNCTION surehook_notify_schedule CASCADE").await.unwrap();
    let server = site.serve("");
    site.set_hook(&server, &added);
    push_with_hook(&site).await;
    site.world.until_push_events(1).await;
}
