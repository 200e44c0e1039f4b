//! What a connection learns from the forge's webhooks.

use serde_json::json;
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::MockResponse;

use super::new_site;

#[tokio::test]
async fn a_webhook_confirms_a_deletion_before_or_after_the_listing() {
    let site = new_site(Dialect::Gitlab).await;
    let names = ["acme/early", "acme/late", "acme/restored"];
    let [early, late, restored] = names.map(|name| {
        let id = site.mock.create(name);
        json!({ "event_name": "project_destroy", "project_id": id }).to_string()
    });
    site.mock.create("acme/kept");
    let added = site.connect(json!({ "interval_s": 86_400 })).await;
    let listener = site.test.listen().await;
    site.set_hook(&listener, &added);
    let event = "Project Hook";
    for body in [early, restored] {
        assert_eq!(site.mock.send_hook(event, body).await.status, 202);
    }
    let expire = "UPDATE remotes AS m SET removal_hook_at = removal_hook_at - interval '1 hour' FROM repositories AS r
                   WHERE r.repository_id = m.repository_id AND r.name = 'acme/restored'";
    site.test.execute(expire).await;
    for name in names {
        site.mock.delete(name);
    }
    let synced = site.sync().await;
    assert_eq!(synced["gone"], json!(["acme/early"]));
    assert_eq!(synced["status"], "incomplete");

    site.mock.send_hook(event, late).await;
    site.test.run_triggered_polls().await;
    assert_eq!(site.test.count("SELECT count(*) FROM remotes WHERE stopped = 'gone'").await, 2);
    // The alert waits a minute for a late webhook.
    for (stopped_at, is_persistent) in [("now() + interval '1 hour'", false), ("now() - interval '61 seconds'", true)] {
        site.test.execute(&format!("UPDATE remotes SET stopped_at = {stopped_at}")).await;
        let skipped = &site.show().await["skipped"][0];
        assert_eq!(skipped["name"], "acme/restored");
        assert_eq!(skipped["is_persistent"], is_persistent);
    }
}

#[tokio::test]
async fn a_webhook_reveals_an_old_commit_that_is_pushed_before_the_first_fetch() {
    let site = new_site(Dialect::Gitea).await;
    site.create("acme/app", &["v1"]);
    site.mock.fail(Fault::Route(".git/", MockResponse::status(503)));
    let added = site.connect(json!({})).await;
    let listener = site.test.listen().await;
    site.set_hook(&listener, &added);
    site.mock.git("acme/app", ["tag", "v2", "main"]);
    let commit = site.mock.git("acme/app", ["rev-parse", "main"]);
    let (_, push) = site.mock.push_hooks("acme/app", "refs/tags/v2", &"0".repeat(40), &commit).remove(0);
    assert_eq!(site.mock.send_hook("push", push.to_string()).await.status, 202);
    site.mock.recover();
    site.mock.send_hook("push", push.to_string()).await;
    site.test.run_triggered_polls().await;
    assert_eq!(site.events().await, ["acme/app created v2"]);
}
