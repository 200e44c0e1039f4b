//! `surehook endpoint remove --purge`.

use super::world::*;

#[tokio::test]
async fn a_purge_says_what_it_erases_and_runs_without_a_worker() {
    let world = world().await;
    let app = world.repository("team/app").await;
    world.text(&["endpoint", "add", "ci", "--repo", "team/app", "--url", "http://127.0.0.1:9/", "--allow-private"]);
    world.push(app, "team/app", r#"{"ref":"refs/heads/main"}"#).await;

    let printed = world.text(&["endpoint", "remove", "ci", "--purge"]);
    for part in ["cancelled 1 pending delivery", "erases:", "It keeps:", "has erased 1 payload."] {
        assert!(printed.contains(part), "{printed}");
    }
    let repeated = world.json(&["endpoint", "remove", "ci", "--purge"]);
    assert_eq!((&repeated["purge"]["state"], &repeated["purge"]["items_done"]), (&"done".into(), &0.into()));

    let jobs = world.json(&["job", "list", "--purges"]);
    let first = text_of(&jobs[1]["job_id"]);
    let shown = world.text(&["job", "show", &first[..8]]);
    assert!(shown.contains("purge") && shown.contains("erased") && !shown.contains("rate limit"), "{shown}");
}

#[tokio::test]
async fn a_customer_is_added_recovered_and_erased_with_one_command_each() {
    let world = world().await;
    let receiver = surehook_testkit::receiver::Receiver::accepting().await;
    let added =
        world.json(&["endpoint", "add", "hook", "--owner=acme", "--url", &receiver.url("/"), "--allow-private"]);
    assert_eq!(added["aggregate_group"], "acme");
    assert!(world.text(&["endpoint", "resume", "hook", "--catch-up"]).contains("Queued 0 dead letters"));

    for incomplete in [&["--purge"][..], &["--owner=acme"], &["hook", "--owner=acme", "--purge"]] {
        let output = world.run(&[&["endpoint", "remove"], incomplete].concat());
        assert_eq!(output.status.code(), Some(2), "{incomplete:?}");
    }
    assert!(world.text(&["endpoint", "remove", "--owner=acme", "--purge"]).contains("Removed 1 endpoint"));
    assert!(world.text(&["job", "list", "--purges"]).contains("all of acme"));
}
