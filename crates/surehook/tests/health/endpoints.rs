//! The reports about endpoints and privileges: what they say, and how often.

use serde_json::Value;
use surehook_testkit::{DEADLINE, eventually};

use super::site::Site;
use super::support::Observer;
use crate::world::World;

fn doctor(world: &World) -> String {
    String::from_utf8(world.command(&world.database_url, &["doctor"]).output().unwrap().stdout).unwrap()
}

#[tokio::test]
async fn a_failing_endpoint_pages_with_its_status_and_a_link() {
    let site = Site::start("public_url = 'https://git.example.com/hooks'").await;
    site.run(
        r#"add_endpoint ops --alerts --url $RECEIVER/alerts
           add_endpoint ci --repo app --url $RECEIVER/500 --max-attempts 100; push; keep_failing"#,
    );
    let pages = || {
        let requests = site.receiver.requests().into_iter().filter(|request| request.path == "/alerts");
        Vec::from_iter(requests.map(|request| serde_json::from_str::<Value>(request.text()).unwrap()))
    };
    let page = eventually(DEADLINE, async || pages().pop()).await;
    let rejected = site.receiver.requests().into_iter().find(|request| request.path == "/500").unwrap();
    let push: Value = serde_json::from_str(rejected.text()).unwrap();
    let details = format!(
        "endpoint ci responds with HTTP 500; the failing delivery is the push of {:.7} to refs/heads/main in app; no later push is waiting",
        push["after"].as_str().unwrap()
    );
    assert_eq!(page["details"], details);
    assert_eq!(page["dashboard_url"], "https://git.example.com/hooks/-/endpoints/ci");
    assert!(doctor(&site.world).contains("  endpoint: endpoint ci responds with HTTP 500"));
}

#[tokio::test]
async fn endpoints_for_application_events_are_not_unmatched_and_unused_ones_are_counted() {
    let site = Site::start("").await;
    site.run(
        r#"add_endpoint orders --repo 'acme/*' --url $RECEIVER/200
           sql "SELECT outbox_enqueue_many(ARRAY['order.paid'], ARRAY['1'], ARRAY['{}'::bytea], aggregate_names => ARRAY['acme/1'])"
           drained
           sql "INSERT INTO endpoints (name, url, aggregate_group, secret, event_types)
                SELECT 'e' || n, '$RECEIVER/', 'customer' || n, 's', CASE WHEN n > 300 THEN ARRAY['order.paid'] WHEN n > 0 THEN ARRAY['push'] END
                  FROM generate_series(-50, 400) AS n""#,
    );
    let text = doctor(&site.world);
    assert!(!text.contains("acme") && text.contains("and 290 more of the kind endpoint_unused"), "{text}");
    assert!(text.lines().count() < 60, "{text}");
    Observer::new(&site.world, &site.server).expect_notice("endpoint_unused", true).await;
    assert_eq!(site.world.count("SELECT count(*) FROM alerts").await, 0);
}

#[tokio::test]
async fn default_privileges_are_reported_with_the_statements_that_revoke_them() {
    let world = World::new().await;
    let role = format!("reader_{}", uuid::Uuid::new_v4().simple());
    let grant = format!(
        "CREATE ROLE {role}; ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO {role};
         CREATE TABLE orders (id integer)"
    );
    world.sql.batch_execute(&grant).await.unwrap();
    let problem = format!("privileges on surehook's tables: {role}");
    assert!(!doctor(&world).contains(&problem), "the application's tables are its own concern");
    let partition = "CREATE TABLE far PARTITION OF outbox_bodies FOR VALUES FROM ('2100-01-04Z') TO ('2100-01-11Z')";
    world.sql.batch_execute(partition).await.unwrap();
    let text = doctor(&world);
    assert!(text.contains(&problem), "{text}");
    let statements = text.lines().find_map(|line| line.split_once("Run: ")).unwrap().1;
    world.sql.batch_execute(statements).await.unwrap();
    assert!(!doctor(&world).contains(&problem));
    assert!(!statements.contains("DEFAULT"), "the application's next tables keep their default privileges");
}

#[tokio::test]
#[ignore = "long: runs about thirty commands beside frequent health checks"]
async fn a_push_to_a_repository_that_was_renamed_out_of_a_scope_is_reported() {
    let site = Site::start("").await;
    let run = |script: &str| {
        let push_to = r#"push_to() {
            push "http://x:$(cat ../token)@${SERVER#http://}/$1.git"
            wait_until "SELECT count(*) = 1 FROM repositories WHERE name = '$1' AND last_commit_sha = '$(git rev-parse HEAD)'"
            drained
        }"#;
        site.run(&format!("{push_to}\n{script}"));
        doctor(&site.world)
    };
    let is_missed = |script: &str| run(script).contains("misses the pushes");
    let text = run(r#"surehook token create --push '*' --json | field token > ../token
           for name in team/a team/b web/c; do surehook repo create $name; done
           add_endpoint ci --repo 'team/*' --repo 'web/*' --url $RECEIVER/200
           add_endpoint chat --repo '*' --url $RECEIVER/200
           add_endpoint releases --repo 'team/*' --tag 'v*' --url $RECEIVER/200
           push_to team/a; push_to web/c
           surehook repo rename team/a old/a; surehook repo rename web/c old/c"#);
    assert!(!text.contains("misses the pushes"), "a rename alone is no problem: {text}");

    // One has left a group that still has a repository, and the other has emptied its glob.
    let text = run("push_to old/a; push_to old/c");
    assert!(text.contains("endpoint ci misses the pushes to old/a") && text.contains("1 other repository"), "{text}");
    assert_eq!(text.matches("endpoint releases misses").count(), 0, "it never received from them: {text}");
    let observer = Observer::new(&site.world, &site.server);
    observer.expect("endpoint_unmatched", true).await;

    assert!(run("surehook repo rename old/a team/a").contains("misses the pushes to old/c"));
    assert!(!is_missed("add_endpoint successor --repo 'old/*' --url $RECEIVER/200"));
    assert!(is_missed("surehook endpoint remove successor"));
    assert!(!is_missed("surehook repo delete old/c --yes"));
    assert!(is_missed("surehook repo rename team/a old/a; push_to old/a"));
    assert!(!is_missed("surehook endpoint set ci --repo 'team/*' --repo 'web/*'"));
    observer.expect("endpoint_unmatched", false).await;
}
