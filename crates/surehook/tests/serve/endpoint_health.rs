//! The command line's output about endpoints and alerts.

use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::World;

#[tokio::test]
async fn text_and_json_hide_credentials_unless_revealed() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    world.endpoint("ci", "*", &receiver.url("/?key=hush1"), &["--header", "X-Team: hush2"]);
    for (command, credentials) in [(&["list"][..], 1), (&["show", "ci"], 2), (&["set", "ci"], 0), (&["test", "ci"], 2)]
    {
        let shown = |options: &[&str]| world.run(&[&["endpoint"], command, options].concat()).matches("hush").count();
        assert_eq!([shown(&[]), shown(&["--reveal"])], [0, credentials], "{command:?}");
        assert_eq!([shown(&["--json"]), shown(&["--json", "--reveal"])], [0, 2], "{command:?}");
    }
    for location in [receiver.url("/new?key=hush1"), "/new?key=hush1".into()] {
        receiver.respond_to_all(MockResponse::with_header(301, "location", &location));
        let output = world.command(&world.database_url, &["endpoint", "test", "ci"]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains("/new?key=***") && !text.contains("hush"), "{text}");
    }
}

#[tokio::test]
async fn alerts_opened_at_the_same_time_are_paged_without_gaps() {
    let world = World::new().await;
    let insert = "INSERT INTO alerts (kind, subject, details, opened_at)
                  SELECT 'drift', n, '', now() - n / 2 * interval '1 hour' FROM generate_series(1, 3) AS n";
    world.sql.batch_execute(insert).await.unwrap();
    for (options, expected) in [(&[][..], ["2", "3", "1"]), (&["--all"], ["1", "2", "3"])] {
        let mut cursor: Option<String> = None;
        for subject in expected {
            let page = world.json(&[&["alert", "list", "--limit=1"], options, cursor.as_deref().as_slice()].concat());
            assert_eq!(page[0]["subject"], subject);
            cursor = page[0]["next_cursor"].as_str().map(|cursor| format!("--cursor={cursor}"));
        }
        assert_eq!(cursor, None);
    }
}
