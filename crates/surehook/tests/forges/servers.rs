//! Several processes that list and poll one connection.

use serde_json::json;
use surehook_testkit::forge::Dialect;

use super::Site;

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
