//! The native payload's URLs and schema.

use serde_json::Value;

use super::{REPOSITORY, Site, push_file};
use crate::world::program;

const SCHEMA: &str = include_str!("../../../../docs/push-event.schema.json");

#[test]
fn the_published_schema_matches_the_types() {
    let output = std::process::Command::new(program()).args(["event", "schema"]).output().unwrap();
    let generated: Value = serde_json::from_slice(&output.stdout).unwrap();
    let published: Value = serde_json::from_str(SCHEMA).unwrap();
    assert!(generated == published, "run: surehook event schema > docs/push-event.schema.json");
}

#[tokio::test]
async fn the_payload_has_the_urls_of_the_repository() {
    let site = Site::new().await;
    site.add("ci", &[]);
    let work = site.checkout().await;
    push_file(&work, "a").await;
    site.settled(1).await;
    let (web_url, ssh_url) = ("https://forge.example.com/team/app", "git@forge.example.com:team/app.git");
    site.world.run(&["repo", "set", REPOSITORY, "--web-url", web_url, "--ssh-url", ssh_url]);
    push_file(&work, "b").await;
    site.settled(2).await;

    let bodies = site.bodies("ci");
    assert_eq!(bodies[0]["repository"]["clone_url"], format!("http://{}/team/app.git", site.server.address));
    assert_eq!(bodies[0]["repository"].get("ssh_url"), None);
    assert_eq!(bodies[1]["repository"]["web_url"], web_url);
    assert_eq!(bodies[1]["repository"]["ssh_url"], ssh_url);
}
