//! Searching events by commit and by ref.

use serde_json::json;
use surehook_app::PageRequest;
use surehook_app::pushes::events;
use surehook_test_app::{TestApp, request};

#[tokio::test]
async fn a_search_matches_fields_and_no_payload_breaks_its_indexes() {
    let app = TestApp::new().await;
    let push =
        br#"{"ref":"refs/heads/fix/\"main","before":"aaaaaaa1","after":"bbbbbbb2","head_commit":{"id":"ccccccc3"},
                    "commits":[{"id":"ddddddd4","message":"fixes eeeeeee5 \u0000"}]}"#;
    let noise: String = (0..400).map(|_| uuid::Uuid::new_v4().to_string()).collect();
    let long = json!({ "ref": noise, "sequence": noise, "commits": 1 }).to_string();
    let enqueue = "SELECT outbox_enqueue($1, 'app', $2)";
    for payload in
        [&push[..], b"", b"\xff\0", b"[1]", b"7", br#"{"ref":"\ud800"}"#, long.as_bytes(), &vec![b'['; 200_000]]
    {
        app.sql.execute(enqueue, &[&"RepositoryPushed", &payload]).await.unwrap();
    }
    for member in [
        r#""after":"fffffff6""#,
        r#""head_commit":{"id":"fffffff6"}"#,
        r#""commits":[{"id":"fffffff6"}]"#,
        r#""\u0061fter":"fffffff6""#,
        r#""commit":"eeeeeee5""#,
    ] {
        let payload = format!(r#"{{"ref":"refs/heads/x",{member}}}"#);
        app.sql.execute(enqueue, &[&"RepositoryPushed", &payload.as_bytes()]).await.unwrap();
    }
    app.sql.execute(enqueue, &[&"Mirrored", &&push[..]]).await.unwrap();
    // The parser would reject this payload, and the result would be NULL.
    let is_not_parsed = r#"SELECT count(*) WHERE surehook_push_commits('{"ref":"refs/heads/x"', 7) = '{}'"#;
    assert_eq!(app.count(is_not_parsed).await, 1);
    let found = async |field: &str, terms: &[&str]| {
        let mut counts = Vec::new();
        for term in terms {
            let page = events::list(&app.app, request(json!({ field: term })), PageRequest::first(50)).await.unwrap();
            counts.push(page.items.len());
        }
        counts
    };
    let commits = ["aaaaaaa", "BBBBBBB", "ccccccc3", "ccccccc9", "ddddddd", "eeeeeee", "fffffff"];
    assert_eq!(found("commit", &commits).await, [0, 1, 1, 0, 1, 0, 4]);
    assert_eq!(found("ref", &["\"main", "fix/\"main", "refs/heads/fix/\"main"]).await, [0, 1, 1]);
}
