//! Clients that leave, git that dies, and servers that stop, in the middle of a push.

use std::time::Duration;

use rustix::process::Signal;
use surehook_git::pktline::{FLUSH, packet};
use surehook_testkit::DEADLINE;
use surehook_testkit::git::Sandbox;
use surehook_web::git::Stopped;
use tokio::io::AsyncWriteExt as _;

use super::raw::{
    SIDE_BAND, WAITING_HOOK, begin, hook, is_used_by_a_process, noise, processes_using, push_body, read_all,
    read_until, release_hook, until_hook_runs,
};
use super::server::{Behaviour, Server};

#[tokio::test]
async fn disconnect_during_the_pack_updates_no_refs() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    let body = push_body(&work, "refs/heads/main", &commit, SIDE_BAND).await;
    // By length and by chunks; far from the end, and one byte before it.
    for (number, cut) in [body.len() - 40, body.len() - 1, body.len() - 1].into_iter().enumerate() {
        let length = format!("Content-Length: {}", body.len());
        let framing = if number == 2 { "Transfer-Encoding: chunked" } else { &length };
        let mut stream = begin(&server, "x/git-receive-pack", &[framing]).await;
        if number == 2 {
            stream.write_all(format!("{:x}\r\n", body.len()).as_bytes()).await.unwrap();
        }
        stream.write_all(&body[..cut]).await.unwrap();
        surehook_testkit::eventually(DEADLINE, async || (server.service.running() > 0).then_some(())).await;
        drop(stream);
        server.until_idle().await;
        assert!(!is_used_by_a_process(&path));
        assert_eq!(sandbox.at(&path).ok(["for-each-ref"]).await, "");
    }
}

#[tokio::test]
async fn chunked_push_without_its_last_chunk_updates_no_refs() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    let body = push_body(&work, "refs/heads/main", &commit, SIDE_BAND).await;
    let mut stream = begin(&server, "x/git-receive-pack", &["Transfer-Encoding: chunked"]).await;
    stream.write_all(&[format!("{:x}\r\n", body.len()).as_bytes(), &body, b"\r\n"].concat()).await.unwrap();
    surehook_testkit::eventually(DEADLINE, async || (server.service.running() > 0).then_some(())).await;
    drop(stream);
    server.until_idle().await;
    assert_eq!(sandbox.at(&path).ok(["for-each-ref"]).await, "");
}

#[tokio::test]
async fn disconnect_after_the_pack_does_not_stop_the_push_or_its_capture() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    hook(&path, "pre-receive", WAITING_HOOK);
    server.backend.behave(Behaviour::Wait);
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    let body = push_body(&work, "refs/heads/main", &commit, SIDE_BAND).await;
    let length = format!("Content-Length: {}", body.len());
    // Disconnect after the last byte, while git is running.
    let mut stream = begin(&server, "x/git-receive-pack", &[&length]).await;
    stream.write_all(&body).await.unwrap();
    until_hook_runs(&path).await;
    drop(stream);
    release_hook(&path);
    server.backend.until_pushes(1).await;
    assert_eq!(sandbox.at(&path).ok(["rev-parse", "main"]).await, commit);
    // Disconnect while the report waits for the capture.
    let body = push_body(&work, "refs/heads/other", &commit, SIDE_BAND).await;
    let length = format!("Content-Length: {}", body.len());
    let mut stream = begin(&server, "x/git-receive-pack", &[&length]).await;
    stream.write_all(&body).await.unwrap();
    server.backend.until_pushes(2).await;
    drop(stream);
    server.backend.release_captures();
    server.until_idle().await;
    assert_eq!(server.backend.finished(), 2);
    assert!(!is_used_by_a_process(&path));
}

#[tokio::test]
async fn a_killed_client_does_not_stop_its_push() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    hook(&path, "update", WAITING_HOOK);
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    let mut client = work.command(["push", "--quiet", &server.url("x"), "main"]).spawn().unwrap();
    until_hook_runs(&path).await;
    client.kill().await.unwrap();
    release_hook(&path);
    server.backend.until_pushes(1).await;
    assert_eq!(sandbox.at(&path).ok(["rev-parse", "main"]).await, commit);
}

#[tokio::test]
async fn git_crash_during_a_push_is_reported_and_still_captured() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    hook(&path, "post-receive", "kill -9 $PPID");
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    // A client with side-bands gets a last word.
    let output = tokio::time::timeout(DEADLINE, work.run(["push", &server.url("x"), "main"])).await.unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && text.contains("git exited before reporting"), "{text}");
    // The ref was updated nevertheless, and the backend was called.
    assert_eq!(sandbox.at(&path).ok(["rev-parse", "main"]).await, commit);
    server.backend.until_pushes(1).await;
    // One without gets a status, since nothing went out yet.
    hook(&path, "update", "kill -9 $PPID");
    let body = push_body(&work, "refs/heads/other", &commit, " report-status").await;
    let length = format!("Content-Length: {}", body.len());
    let mut stream = begin(&server, "x/git-receive-pack", &[&length]).await;
    stream.write_all(&body).await.unwrap();
    let response = read_all(&mut stream).await;
    assert!(response.starts_with("HTTP/1.1 500"), "{response}");
    server.backend.until_pushes(2).await;
}

#[tokio::test]
async fn git_crash_during_a_fetch_drops_the_connection() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    let work = sandbox.init("work").await;
    for repository in [&work, &sandbox.at(&path)] {
        repository.ok(["config", "core.compression", "0"]).await;
    }
    // More than fits into the buffers between git and a client that does not read.
    std::fs::write(work.path().join("noise"), noise(16_000_000)).unwrap();
    work.ok(["add", "."]).await;
    let commit = work.commit("file", "text").await;
    work.ok(["push", "--quiet", &server.url("x"), "main"]).await;
    let body = [&packet(format!("want {commit} side-band-64k\n").as_bytes())[..], FLUSH, &packet(b"done\n")].concat();
    let length = format!("Content-Length: {}", body.len());
    let mut stream = begin(&server, "x/git-upload-pack", &[&length]).await;
    stream.write_all(&body).await.unwrap();
    let early = read_until(&mut stream, |text| text.len() > 100_000).await;
    assert!(early.starts_with("HTTP/1.1 200"));
    let using = processes_using(&path);
    assert!(!using.is_empty());
    for pid in using {
        let _ = rustix::process::kill_process(rustix::process::Pid::from_raw(pid).unwrap(), Signal::KILL);
    }
    let late = read_all(&mut stream).await;
    assert!(!late.ends_with("0\r\n\r\n"), "a broken answer must not look finished");
    server.until_idle().await;
}

#[tokio::test]
async fn shutdown_terminates_and_captures_a_push_that_outlasts_the_grace_period() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    hook(&path, "post-receive", WAITING_HOOK);
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    let client = work.command(["push", &server.url("x"), "main"]).stderr(std::process::Stdio::piped()).spawn().unwrap();
    until_hook_runs(&path).await;
    let service = server.service.clone();
    let stopping = async { service.stop(Duration::from_millis(300)).await };
    let refused = async {
        surehook_testkit::eventually(DEADLINE, async || {
            let output = work.run(["push", &server.url("x"), "main:late"]).await;
            String::from_utf8_lossy(&output.stderr).contains("remote: the server is stopping").then_some(())
        })
        .await;
    };
    let (stopped, ()) = tokio::join!(stopping, refused);
    assert_eq!(stopped, Stopped::AfterTerm);
    assert!(!client.wait_with_output().await.unwrap().status.success());
    assert_eq!(sandbox.at(&path).ok(["rev-parse", "main"]).await, commit);
    assert_eq!(server.backend.finished(), 1);
    assert!(!is_used_by_a_process(&path));
    assert_eq!(server.service.stop(Duration::ZERO).await, Stopped::Gracefully);
}

#[tokio::test]
async fn shutdown_lets_running_pushes_finish() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    hook(&path, "update", WAITING_HOOK);
    let work = sandbox.init("work").await;
    work.commit("file", "text").await;
    let mut client = work.command(["push", "--quiet", &server.url("x"), "main"]).spawn().unwrap();
    until_hook_runs(&path).await;
    let stopping = async { server.service.stop(DEADLINE).await };
    let letting = async { release_hook(&path) };
    let (stopped, ()) = tokio::join!(stopping, letting);
    assert_eq!(stopped, Stopped::Gracefully);
    assert!(client.wait().await.unwrap().success());
    assert_eq!(server.backend.finished(), 1);
}

#[tokio::test]
async fn disconnect_during_a_fetch_stops_git() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    let path = server.create("x").await;
    let work = sandbox.init("work").await;
    let commit = work.commit("file", "text").await;
    work.ok(["push", "--quiet", &server.url("x"), "main"]).await;
    let want = packet(format!("want {commit} side-band-64k\n").as_bytes());
    let mut stream = begin(&server, "x/git-upload-pack", &["Transfer-Encoding: chunked"]).await;
    let piece = [&want[..], FLUSH].concat();
    stream.write_all(&[format!("{:x}\r\n", piece.len()).as_bytes(), &piece, b"\r\n"].concat()).await.unwrap();
    surehook_testkit::eventually(DEADLINE, async || is_used_by_a_process(&path).then_some(())).await;
    drop(stream);
    server.until_idle().await;
    assert!(!is_used_by_a_process(&path));
}
