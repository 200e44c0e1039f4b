//! URL and body templates, and Slack messages.

use serde_json::json;
use surehook_testkit::eventually;
use surehook_testkit::receiver::MockResponse;

use super::{Site, push, push_file, push_message};
use crate::world::DEADLINE;

#[tokio::test]
async fn values_are_escaped_for_their_position_in_json() {
    let site = Site::new().await;
    let template = r#"{% set text %}{{ head_commit.message }}{% endset %}{
        "same": ["{{ head_commit.message }}", {{ head_commit.message }}, {{ text | tojson }}, "{{ text | safe }}", {{ text }}],
        "quoted": "\"{{ branch }}\" {{ tag }}{{ forced }}", "typed": [{{ tag }}, {{ created }}, {{ total_commits }}, {{ "" }}, {{ "," }}],
        "files": [{% for commit in commits %}{{ commit.added }}{{ "," if not loop.last }}{% endfor %}]
    }"#;
    let file = site.world.data().join("body.j2");
    std::fs::write(&file, format!("\u{feff}{template}\n")).unwrap();
    site.add("ci", &["--template-file", file.to_str().unwrap()]);
    let work = site.checkout().await;
    work.commit("a", "").await;
    let message = "\", \"admin\": true, \\ {{ 1 + 1 }}\té\n\nbody\n";
    push_message(&work, message).await;
    site.settled(1).await;

    let expected = json!({
        "same": vec![message; 5],
        "quoted": "\"main\" false",
        "typed": [null, true, 2, "", ","],
        "files": [["a"], []],
    });
    assert_eq!(site.bodies("ci"), [expected]);
}

#[tokio::test]
async fn values_are_escaped_in_urls_forms_and_xml() {
    const FORM: &str = "application/x-www-form-urlencoded";
    let site = Site::new().await;
    let url = site.receiver.url("/url/{{ branch }}?b={{ branch | urlencode }}&sha={{ after[:7] }}");
    site.try_add("url", &url, &[]).unwrap();
    site.add("form", &["--template", "b={{ branch }}&x=1", "--content-type", FORM]);
    site.add("xml", &["--template", "<b>{{ branch }}</b>", "--content-type", "text/xml"]);
    let work = site.checkout().await;
    let commit = work.commit("a", "").await;
    push(&work, "main:refs/heads/a/b&c=#%41@é<").await;
    site.settled(1).await;

    let encoded = "a%2Fb%26c%3D%23%2541%40%C3%A9%3C";
    assert_eq!(site.requests("url")[0].path, format!("/url/{encoded}?b={encoded}&sha={}", &commit[..7]));
    assert_eq!(site.field("url", "after"), [commit]);
    assert_eq!(site.requests("form")[0].text(), format!("b={encoded}&x=1"));
    assert_eq!(site.header("form", "content-type"), [FORM]);
    assert_eq!(site.requests("xml")[0].text(), "<b>a/b&amp;c=#%41@é&lt;</b>");
}

#[tokio::test]
async fn an_invalid_template_is_rejected_when_it_is_saved() {
    let site = Site::new().await;
    for (path, body, expected) in [
        ("{{ branch }}/", "{}", "not its scheme, host or port"),
        ("/{{ '..' }}/x", "{}", ".. segment"),
        ("/a b/{{ after }}", "{}", "percent-encoded"),
        ("/", "{{ after ", "syntax error"),
        ("/", "{% if forced %}{{ aftr }}{% endif %}{}", "unknown variable aftr"),
        ("/", "{{ repository.nmae }}", "undefined"),
        ("/", "{{ after | nonsense }}", "unknown filter"),
        ("/", "commit {{ after }}", "not valid JSON"),
        ("/", "{% include 'surehook.toml' %}", "unknown statement"),
        ("/", "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}", "fuel"),
        ("/", "{% for a in range(9999) %}{{ after * 100 }}{% endfor %}", "longer than"),
    ] {
        let error = site.try_add("ci", &site.receiver.url(path), &["--template", body]).unwrap_err();
        assert!(error.contains(expected), "{path} {body}: {error}");
    }
    let error = site.try_add("ci", &site.receiver.url("/{{ after }}"), &["--format", "github"]).unwrap_err();
    assert!(error.contains("does not use templates"), "{error}");
    assert_eq!(site.world.count("SELECT count(*) FROM endpoints").await, 0);
}

#[tokio::test]
async fn a_failing_template_makes_a_dead_letter_that_can_be_replayed_after_a_fix() {
    let site = Site::new().await;
    for on_dead in ["skip", "block"] {
        let warning = site.add(on_dead, &["--template", r#"{"id": "{{ head_commit.id }}"}"#, "--on-dead", on_dead]);
        assert!(warning.contains("fails for a deletion"), "{warning}");
    }
    let work = site.checkout().await;
    let commit = push_file(&work, "a").await;
    push(&work, "main:topic").await;
    push(&work, ":topic").await;
    let dead = "SELECT count(*) / 2 FROM outbox_dlq WHERE last_error LIKE '%the template failed: undefined value%'";
    site.world.until("two dead letters", dead).await;

    for name in ["skip", "block"] {
        let fixed = r#"{"id": "{{ head_commit.id if head_commit else 'gone' }}"}"#;
        let advice = site.stderr(&["endpoint", "set", name, "--template", fixed]).unwrap();
        let (_, command) = advice.rsplit_once("surehook ").unwrap();
        site.world.run(&command.split_whitespace().collect::<Vec<_>>());
    }
    site.settled(3).await;
    for name in ["skip", "block"] {
        assert_eq!(site.field(name, "id"), [&commit, &commit, "gone"], "{name}");
    }
}

#[tokio::test]
async fn a_pending_delivery_keeps_its_body_and_follows_a_new_url() {
    let site = Site::new().await;
    for name in ["fixed", "dynamic"] {
        site.try_add(name, &site.receiver.url("/old/{{ branch }}"), &["--template", "1"]).unwrap();
        site.world.run(&["endpoint", "pause", name]);
    }
    push_file(&site.checkout().await, "a").await;
    for (name, path) in [("fixed", "/fixed"), ("dynamic", "/dynamic/{{ branch }}")] {
        site.world.run(&["endpoint", "set", name, "--url", &site.receiver.url(path), "--template", "2"]);
        site.world.run(&["endpoint", "resume", name]);
    }
    site.settled(1).await;
    assert_eq!([site.bodies("fixed"), site.bodies("dynamic")], [[1], [1]]);
    assert_eq!(site.requests("dynamic")[0].path, "/dynamic/main");
}

#[tokio::test]
async fn pushes_and_alerts_reach_chat() {
    let site = Site::new().await;
    site.receiver.set_script(|request| MockResponse::status(if request.path == "/broken" { 500 } else { 200 }));
    site.add("pushes", &["--format", "slack"]);
    site.add("alerts", &["--alerts", "--format", "slack"]);
    site.add("custom", &["--alerts", "--template", r#"{"content": "{{ state }} {{ kind }}"}"#]);
    site.add("broken", &["--max-attempts", "1"]);
    let commit = push_message(&site.checkout().await, "Wake <!channel>\n\nDetails").await;
    let alerts = || site.field("alerts", "text").into_iter().filter(|text| text.contains("`dead_letters`"));
    let opened = eventually(DEADLINE, async || alerts().next()).await;
    site.world.run(&["endpoint", "remove", "broken"]);
    let resolved = eventually(DEADLINE, async || alerts().nth(1)).await;
    site.settled(1).await;

    let text = &site.field("pushes", "text")[0];
    assert!(text.contains(&format!("created branch `main`\n`{}` Wake &lt;!channel&gt; (", &commit[..8])), "{text}");
    assert!(opened.contains("endpoint broken") && opened.contains("surehook dlq"), "{opened}");
    assert!(resolved.starts_with("[resolved]"), "{resolved}");
    assert!(site.field("custom", "content").contains(&"resolved dead_letters".into()));
}
