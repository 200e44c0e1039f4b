//! The template sandbox's limits, and the numbers that pass through it.

use std::time::Duration;

use super::{Site, push_message};

#[tokio::test]
async fn a_template_that_exhausts_memory_or_time_makes_a_dead_letter() {
    const MEMORY: &str = "it needs more than 128 MiB of memory";
    let mut site = Site::new().await;
    let repeat = |start: &str, step: &str, end: &str| {
        format!(
            "{{% set ns = namespace(t={start}) %}}{{% for c in commits %}}{{% set ns.t = {step} %}}{{% endfor %}}\
             {{\"text\": \"{{{{ {end} }}}}\"}}"
        )
    };
    // Each is harmless for the samples, which have few commits. None works byte by byte, because a slow processor would
    // then reach its limit first.
    let greedy =
        [repeat("''", "ns.t ~ ns.t ~ c.message", "ns.t[:200]"), repeat("1", "ns if loop.index > 10 else 1", "ns")];
    for (number, template) in greedy.iter().enumerate() {
        site.add(&format!("greedy{number}"), &["--template", template]);
    }
    site.add("modest", &["--template", &repeat("''", "ns.t ~ c.message", "ns.t | length")]);
    let work = site.checkout().await;
    for _ in 0..39 {
        work.ok(["commit", "--quiet", "--allow-empty", "--message", "m"]).await;
    }
    push_message(&work, "m").await;
    let dead = format!("SELECT count(*) / {} FROM outbox_dlq WHERE last_error LIKE '%{MEMORY}%'", greedy.len());
    site.world.until("the dead letters", &dead).await;
    site.settled(1).await;
    assert_eq!(site.field("modest", "text"), ["80"]);

    site.world.set_timing("template_processor_time", Duration::from_secs(1));
    let endless = ["--template", "{{ ([1] * 99999999999) | sum }}"];
    let error = site.try_add("rejected", &site.receiver.url("/"), &endless).unwrap_err();
    assert!(error.contains("it needs more than 1 s of processor time"), "{error}");
}

#[tokio::test]
async fn numbers_keep_their_digits() {
    let site = Site::new().await;
    let wei = "123456789012345678901234567890";
    let list = format!("[{wei},{wei}{wei}1,{wei}{wei}2,0.10000000000000000000001,0.1,19.90,1{}]", "0".repeat(400));
    let scope = ["--aggregate", "a", "--event-type", "paid"];
    site.try_add("url", &site.receiver.url("/url/{{ wei }}/{{ list[1] }}"), &scope).unwrap();
    let template =
        r#"[{{ list }}, {{ list | tojson }}, "[{{ list | join(",") }}]", {{ list[5] > 19 }}, {{ wei + 1 }}]"#;
    site.add("body", &[&scope[..], &["--template", template]].concat());
    let payload = format!(r#"{{"wei": {wei}, "list": {}}}"#, list.replace(',', ", "));
    site.world.count(&format!("SELECT count(outbox_publish('paid', 'a', '{payload}'::jsonb))")).await;
    site.settled(1).await;

    let sent = &site.requests("url")[0];
    assert_eq!(sent.path, format!("/url/{wei}/{wei}{wei}1"));
    assert_eq!(sent.text(), format!(r#"{{"list":{list},"wei":{wei}}}"#));
    let expected = format!(r#"[{list}, {list}, "{list}", true, 123456789012345678901234567891]"#);
    assert_eq!(site.requests("body")[0].text(), expected);

    let id: String = site.world.sql.query_one("SELECT event_id::text FROM outbox_events", &[]).await.unwrap().get(0);
    let token = site.world.json(&["token", "create", "--admin"]);
    let server = format!("http://{}", site.server.address);
    for options in [&[][..], &["--json"], &["--server", &server], &["--server", &server, "--json"]] {
        let mut show = site.world.command(&site.world.database_url, &[&["event", "show", &id], options].concat());
        if options.contains(&"--server") {
            show.env_remove("SUREHOOK_DATABASE_URL").env_remove("SUREHOOK_DATA");
            show.env("SUREHOOK_TOKEN", token["token"].as_str().unwrap());
        }
        let output = show.output().unwrap();
        let shown: String = String::from_utf8_lossy(&output.stdout).split_whitespace().collect();
        assert!(shown.contains(&payload.replace(' ', "")), "{options:?}: {output:?}");
    }
}
