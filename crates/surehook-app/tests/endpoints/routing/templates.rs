//! URL and body templates, and Slack messages.

use serde_json::json;
use surehook_app::endpoints;
use surehook_testkit::receiver::MockResponse;
use surehook_testkit::{DEADLINE, eventually};

use super::Site;
use crate::operations::pause_endpoint;

#[tokio::test]
async fn values_are_escaped_for_their_position_in_json() {
    let site = Site::new().await;
    let template = r#"{% set text %}{{ head_commit.message }}{% endset %}{
        "same": ["{{ head_commit.message }}", {{ head_commit.message }}, {{ text | tojson }}, "{{ text | safe }}", {{ text }}],
        "quoted": "\"{{ branch }}\" {{ tag }}{{ forced }}", "typed": [{{ tag }}, {{ created }}, {{ total_commits }}, {{ "" }}, {{ "," }}],
        "files": [{% for commit in commits %}{{ commit.added }}{{ "," if not loop.last }}{% endfor %}]
    }"#;
    site.add("ci", json!({ "body_template": format!("{template}\n") })).await;
    let work = site.checkout().await;
    work.commit("a", "").await;
    let message = "\", \"admin\": true, \\ {{ 1 + 1 }}\té\n\nbody\n";
    site.push_message(&work, message).await;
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
    site.try_add("url", &url, json!({})).await.unwrap();
    site.add("form", json!({ "body_template": "b={{ branch }}&x=1", "content_type": FORM })).await;
    site.add("xml", json!({ "body_template": "<b>{{ branch }}</b>", "content_type": "text/xml" })).await;
    let work = site.checkout().await;
    let commit = work.commit("a", "").await;
    site.push(&work, "main:refs/heads/a/b&c=#%41@é<").await;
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
        let error = site.try_add("ci", &site.receiver.url(path), json!({ "body_template": body })).await.unwrap_err();
        assert!(error.contains(expected), "{path} {body}: {error}");
    }
    let error =
        site.try_add("ci", &site.receiver.url("/{{ after }}"), json!({ "format": "github" })).await.unwrap_err();
    assert!(error.contains("does not use templates"), "{error}");
    assert_eq!(site.app.count("SELECT count(*) FROM endpoints").await, 0);
}

#[tokio::test]
async fn a_failing_template_makes_a_dead_letter_that_can_be_replayed_after_a_fix() {
    let site = Site::new().await;
    for on_dead in ["skip", "block"] {
        let warning = site
            .add(on_dead, json!({ "body_template": r#"{"id": "{{ head_commit.id }}"}"#, "on_dead": on_dead }))
            .await;
        assert!(warning.contains("fails for a deletion"), "{warning}");
    }
    let work = site.checkout().await;
    let commit = site.push_file(&work, "a").await;
    site.push(&work, "main:topic").await;
    site.push(&work, ":topic").await;
    let dead = "(SELECT count(*) FROM outbox_dlq WHERE last_error LIKE '%the template failed: undefined value%') = 2";
    site.deliver_until(dead).await;

    for name in ["skip", "block"] {
        let fixed = r#"{"id": "{{ head_commit.id if head_commit else 'gone' }}"}"#;
        let advice = site.set(name, json!({ "body_template": fixed })).await;
        assert!(advice.ends_with(&format!("surehook dlq replay --endpoint {name}")), "{advice}");
        let job = site.app.replay_many(json!({ "filter": { "endpoint": name } })).await;
        assert_eq!(job["skipped"], json!({}), "{name}");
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
        site.try_add(name, &site.receiver.url("/old/{{ branch }}"), json!({ "body_template": "1" })).await.unwrap();
        pause_endpoint(&site.app, name).await;
    }
    site.push_file(&site.checkout().await, "a").await;
    for (name, path) in [("fixed", "/fixed"), ("dynamic", "/dynamic/{{ branch }}")] {
        site.set(name, json!({ "url": site.receiver.url(path), "body_template": "2" })).await;
        endpoints::resume(&site.app.app, name).await.unwrap();
    }
    site.settled(1).await;
    assert_eq!([site.bodies("fixed"), site.bodies("dynamic")], [[1], [1]]);
    assert_eq!(site.requests("dynamic")[0].path, "/dynamic/main");
}

#[tokio::test]
async fn pushes_and_alerts_reach_chat() {
    let site = Site::new().await;
    site.receiver.set_script(|request| MockResponse::status(if request.path == "/broken" { 500 } else { 200 }));
    site.add("pushes", json!({ "format": "slack" })).await;
    site.add("alerts", json!({ "alerts": true, "format": "slack" })).await;
    site.add("custom", json!({ "alerts": true, "body_template": r#"{"content": "{{ state }} {{ kind }}"}"# })).await;
    site.add("broken", json!({ "max_attempts": 1 })).await;
    let commit = site.push_message(&site.checkout().await, "Wake <!channel>\n\nDetails").await;
    let alerts =
        || site.field("alerts", "text").into_iter().filter(|text| text.contains("Webhooks could not be delivered"));
    site.settled(1).await;
    site.app.send_alerts().await;
    let opened = eventually(DEADLINE, async || alerts().next()).await;
    endpoints::remove(&site.app.app, "broken").await.unwrap();
    site.app.send_alerts().await;
    let resolved = eventually(DEADLINE, async || alerts().nth(1)).await;
    site.settled(1).await;

    let text = &site.field("pushes", "text")[0];
    assert!(text.contains(&format!("created branch `main`\n`{}` Wake &lt;!channel&gt; (", &commit[..8])), "{text}");
    assert!(opened.contains("endpoint broken") && opened.contains("surehook dlq"), "{opened}");
    assert!(resolved.starts_with("Resolved: ") && !resolved.contains('\n'), "{resolved}");
    assert!(site.field("custom", "content").contains(&"resolved dead_letters".into()));
}

#[tokio::test]
async fn text_stays_text_in_every_content_type() {
    let site = Site::new().await;
    let json = r#"{% set m = head_commit.message | trim %}[{{ m | safe }},
        {% autoescape true %}{% set c %}{{ m }}{% endset %}{{ c }}{% endautoescape %},
        {{ m | tojson | safe }}, {{ "12" | e }}, {{ "12" | urlencode }},
        {{ "one two three four" | truncate(12) }}, {{ "éééééééé" | truncate(3, true, "…", leeway=0) }},
        {{ ref.split("/")[-1] }}, {{ ref | split("/", 1) }}]"#;
    site.add("json", json!({ "body_template": json })).await;
    let form = "{% set v = head_commit.message[11:14] %}a={{ v | safe }}&b={{ v | tojson }}\r\n\n\n";
    site.add("form", json!({ "body_template": form, "content_type": "application/x-www-form-urlencoded" })).await;
    let xml = r#"{% set v = "\u001b<\n]]>--" %}<a b="{{ v }}">{{ v | e }}<![CDATA[{{ v }}]]><!-- {{ v }} --></a>"#;
    site.add("xml", json!({ "body_template": xml, "content_type": "application/xml" })).await;
    site.add(
        "lines",
        json!({ "body_template": "{{ head_commit.message | safe }}\n1\n", "content_type": "application/jsonl" }),
    )
    .await;
    let multipart = json!({ "body_template": "{{ '--cut' }}", "content_type": "multipart/form-data; boundary=cut" });
    let error = site.try_add("parts", &site.receiver.url("/"), multipart).await.unwrap_err();
    assert!(error.contains("multipart boundary"), "{error}");
    let part = |header: &str, body: &str, end: &str| {
        format!("--cut{end}Content-Disposition: form-data; name=m; filename=\"{header}.txt\"{end}{end}{body}{end}")
    };
    let parts = |header, body| format!("{}{}--cut--", part(header, body, "\r\n"), part(header, body, "\n"));
    let template = r#"{% set v = 'a";\r\n\r\n\\' %}"#.to_owned() + &parts("{{ v }}", "{{ v }}");
    site.add("files", json!({ "body_template": template, "content_type": "multipart/form-data; boundary=cut" })).await;
    let message = r#"{"admin": "%41"}"#;
    site.push_message(&site.checkout().await, message).await;
    site.settled(1).await;

    let expected = json!([message, message, message, "12", "12", "one two...", "éé…", "main", ["refs", "heads/main"]]);
    assert_eq!(site.bodies("json"), [expected]);
    assert_eq!(site.requests("form")[0].text(), "a=%2541&b=%22%2541%22");
    let expected = "<a b=\"\u{fffd}&lt;&#10;]]&gt;--\">\u{fffd}&lt;\n]]&gt;--<![CDATA[\u{fffd}<\n]]]]><![CDATA[>--]]>\
        <!-- \u{fffd}&lt;\n]]&gt;&#45;&#45; --></a>";
    assert_eq!(site.requests("xml")[0].text(), expected);
    assert_eq!(site.requests("files")[0].text(), parts("a%22;%0D%0A%0D%0A%5C", "a\";\r\n\r\n\\"));
    assert_eq!(site.requests("lines")[0].text(), format!("{}\n1", json!(format!("{message}\n"))));
}

#[tokio::test]
async fn a_commit_time_that_overflows_is_null() {
    let site = Site::new().await;
    site.add("native", json!({})).await;
    site.add("template", json!({ "body_template": r#"{"time": {{ head_commit.timestamp }}}"# })).await;
    let work = site.checkout().await;
    work.commit("a", "").await;
    let tree = work.ok(["rev-parse", "HEAD^{tree}"]).await;
    let who = "A <a@x> 9999999999999999999 +0000";
    std::fs::write(work.path().join("raw"), format!("tree {tree}\nauthor {who}\ncommitter {who}\n\nm\n")).unwrap();
    let commit = work.ok(["hash-object", "-t", "commit", "--literally", "-w", "raw"]).await;
    site.push(&work, &format!("{commit}:refs/heads/main")).await;
    site.settled(1).await;
    assert_eq!(site.bodies("native")[0]["head_commit"].get("timestamp"), Some(&json!(null)));
    assert_eq!(site.bodies("template"), [json!({ "time": null })]);
}

#[tokio::test]
async fn safe_exempts_no_event_data() {
    let site = Site::new().await;
    let template = "[{{ '[1]' | safe }}, {{ head_commit.message | trim | safe if head_commit else none }}]";
    site.add("ci", json!({ "body_template": template })).await;
    site.push_message(&site.checkout().await, "[2]").await;
    site.settled(1).await;
    assert_eq!(site.bodies("ci"), [json!([[1], "[2]"])]);
}
