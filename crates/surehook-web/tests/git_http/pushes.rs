//! The content and timing of a push's report.

use std::time::Duration;

use surehook_testkit::DEADLINE;
use surehook_testkit::git::Sandbox;
use tokio::io::AsyncWriteExt as _;

use super::raw::{SIDE_BAND, begin, hook, push_body, read_all, read_until};
use super::server::{Behaviour, Server};

fn messages(output: &std::process::Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
async fn each_ref_is_accepted_or_rejected_separately() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    hook(&path, "update", r#"case "$1" in refs/heads/bad) echo "not this one" >&2; exit 1;; esac"#);
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    let output = work.run(["push", &server.url("x"), "main:good", "main:bad"]).await;
    let text = messages(&output);
    assert!(!output.status.success(), "{text}");
    assert!(text.contains("main -> good") && text.contains("remote: not this one"), "{text}");
    assert!(text.contains("! [remote rejected] main -> bad (hook declined)"), "{text}");
    assert_eq!(sandbox.at(&path).ok(["rev-parse", "good"]).await, commit);
    assert!(!sandbox.at(&path).run(["rev-parse", "--verify", "bad"]).await.status.success());

    let output = work.run(["push", "--atomic", &server.url("x"), "main:other", "main:bad"]).await;
    assert!(!output.status.success());
    assert!(!sandbox.at(&path).run(["rev-parse", "--verify", "other"]).await.status.success());
    // git ran for both pushes, so both triggered a capture.
    assert_eq!(server.backend.pushes().len(), 2);
}

/// git skips the comparison when the old value is zero, and would delete a ref that another client has just pushed.
#[tokio::test]
async fn deletion_without_a_valid_old_value_is_rejected() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    let work = sandbox.init("work").await;
    work.commit("file", "text").await;
    let output = work.run(["push", &server.url("x"), "main", ":refs/heads/gone"]).await;
    let text = messages(&output);
    assert!(!output.status.success(), "{text}");
    assert!(text.contains("does not exist on the server"), "{text}");
    assert!(!sandbox.at(&path).run(["rev-parse", "--verify", "main"]).await.status.success(), "all or nothing");

    // Like a client that listed the refs before this one was created.
    work.ok(["push", "--quiet", &server.url("x"), "main"]).await;
    let nothing = "0".repeat(40);
    // Nor is a value compared that no object has.
    for value in [&nothing, &"1".repeat(40)] {
        let command = format!("{value} {nothing} refs/heads/main\0 report-status side-band-64k");
        let body = format!("{:04x}{command}0000", command.len() + 4);
        let length = format!("Content-Length: {}", body.len());
        let mut stream = begin(&server, "x/git-receive-pack", &[&length]).await;
        stream.write_all(body.as_bytes()).await.unwrap();
        let response = read_all(&mut stream).await;
        assert!(response.contains("does not exist on the server"), "{response}");
        sandbox.at(&path).ok(["rev-parse", "--verify", "main"]).await;
    }
}

#[tokio::test]
async fn push_options_reach_the_backend() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    server.create("x").await;
    let work = sandbox.init("work").await;
    work.commit("file", "text").await;
    work.ok(["push", "--quiet", "-o", "ci.skip", "-o", "note=a b", &server.url("x"), "main"]).await;
    assert_eq!(server.backend.pushes()[0].push_options, [b"ci.skip".to_vec(), b"note=a b".to_vec()]);
}

#[tokio::test]
async fn push_report_waits_for_the_capture() {
    let server = Server::with(|settings| settings.keepalive_every = Duration::from_millis(20));
    let sandbox = Sandbox::new();
    let path = server.create("x").await;
    hook(&path, "post-receive", "echo from the hook >&2");
    server.backend.behave(Behaviour::Wait);
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    let body = push_body(&work, "refs/heads/main", &commit, SIDE_BAND).await;
    let length = format!("Content-Length: {}", body.len());
    let mut stream = begin(&server, "x/git-receive-pack", &[&length]).await;
    stream.write_all(&body).await.unwrap();
    let early = read_until(&mut stream, |text| text.matches("0005\u{2}").count() >= 3).await;
    assert!(early.contains("from the hook") && !early.contains("unpack ok"), "{early}");
    assert_eq!(sandbox.at(&path).ok(["rev-parse", "main"]).await, commit);
    server.backend.release_captures();
    let late = read_all(&mut stream).await;
    assert!(late.contains("unpack ok") && late.contains("ok refs/heads/main"), "{late}");
    assert!(late.ends_with("0000\r\n0\r\n\r\n"), "{late}");
}

#[tokio::test]
async fn push_report_waits_for_the_capture_without_side_band() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    server.create("x").await;
    server.backend.behave(Behaviour::Wait);
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    let body = push_body(&work, "refs/heads/main", &commit, " report-status").await;
    let length = format!("Content-Length: {}", body.len());
    let mut stream = begin(&server, "x/git-receive-pack", &[&length]).await;
    stream.write_all(&body).await.unwrap();
    server.backend.until_pushes(1).await;
    let mut byte = [0];
    assert!(stream.try_read(&mut byte).is_err(), "nothing may be there yet");
    server.backend.release_captures();
    let response = read_all(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 200") && response.contains("000eunpack ok\n0017ok refs/heads/main\n0000"));
}

#[tokio::test]
async fn slow_or_failed_capture_does_not_block_the_client() {
    let server = Server::with(|settings| {
        settings.keepalive_every = Duration::from_millis(10);
        settings.hold_max = Duration::from_millis(100);
    });
    let sandbox = Sandbox::new();
    server.create("x").await;
    let work = sandbox.init("work").await;
    for (behaviour, expected) in [
        (Behaviour::Wait, "remote: surehook: the push is stored; its webhooks will follow"),
        (Behaviour::Later, "its webhooks will follow: the database is slow"),
        (Behaviour::Panic, "its webhooks will follow"),
    ] {
        server.backend.behave(behaviour);
        work.commit("file", &format!("{behaviour:?}")).await;
        let output = work.run(["push", &server.url("x"), "main"]).await;
        let text = messages(&output);
        assert!(output.status.success() && text.contains(expected), "{behaviour:?}: {text}");
    }
    // The capture that timed out for the client is still running.
    assert_eq!(server.backend.finished(), 1);
    server.backend.release_captures();
    surehook_testkit::eventually(DEADLINE, async || (server.backend.finished() == 2).then_some(())).await;
}

#[tokio::test]
async fn push_that_sends_no_commands_triggers_no_capture() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    server.create("x").await;
    let work = sandbox.init("work").await;
    work.commit("file", "one").await;
    work.ok(["push", "--quiet", &server.url("x"), "main"]).await;
    work.ok(["push", "--quiet", &server.url("x"), "main"]).await;
    work.ok(["commit", "--quiet", "--amend", "--message", "other"]).await;
    assert!(!work.run(["push", &server.url("x"), "main"]).await.status.success());
    assert_eq!(server.backend.pushes().len(), 1);
    work.ok(["push", "--quiet", "--force", &server.url("x"), "main"]).await;
    work.ok(["push", "--quiet", &server.url("x"), "main:side"]).await;
    work.ok(["push", "--quiet", &server.url("x"), ":side"]).await;
    assert_eq!(server.backend.pushes().len(), 4);
}
