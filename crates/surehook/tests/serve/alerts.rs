//! The options of an endpoint for PagerDuty.

use surehook_testkit::pager::ROUTING_KEY;

use crate::world::World;

#[tokio::test]
async fn pagerduty_endpoint_requires_a_routing_key_and_alerts() {
    let world = World::new().await;
    let refused = |arguments: &[&str]| {
        let output = world.command(&world.database_url, arguments).output().unwrap();
        assert!(!output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    let pager = ["endpoint", "add", "pager", "--format", "pagerduty"];
    let without_key = refused(&[&pager[..], &["--alerts"]].concat());
    assert!(without_key.contains("routing key"), "{without_key}");
    let pushes =
        refused(&[&pager[..], &["--repo", "*", "--url", "https://example.com/", "--secret", ROUTING_KEY]].concat());
    assert!(pushes.contains("--alerts"), "{pushes}");
    world.run(&[&pager[..], &["--alerts", "--secret", ROUTING_KEY]].concat());
    assert_eq!(world.json(&["endpoint", "show", "pager"])["url"], "https://events.pagerduty.com/v2/enqueue");
}
