//! The hook socket: a notification only triggers a capture.

use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;

use surehook_testkit::try_eventually;

use super::support::{Fixture, zeros};
use crate::world::DEADLINE;

impl Fixture {
    /// The socket that this repository's hook notifies.
    fn socket_of(&self, bare: &std::path::Path) -> PathBuf {
        let hook = std::fs::read_to_string(bare.join("hooks/post-receive")).unwrap();
        let (_, rest) = hook.split_once("--socket '").unwrap();
        rest.split_once('\'').unwrap().0.into()
    }
}

#[tokio::test]
async fn hook_triggers_a_capture_without_a_scan() {
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    let server = fixture.serve_without_scan();
    // Imported while the server runs.
    fixture.import(&bare, &[]);
    let mut before = first;
    for n in 2..4 {
        let next = work.commit("a", &n.to_string()).await;
        let pushed = work.run(["push", "--quiet", "origin", "main"]).await;
        assert!(pushed.status.success() && pushed.stderr.is_empty(), "{pushed:?}");
        let updates = fixture.until_updates("app", n - 1).await;
        assert_eq!(updates[n - 2], ("refs/heads/main".into(), before, next.clone()));
        before = next;
    }
    drop(server);
}

#[tokio::test]
async fn push_succeeds_without_a_server_and_is_captured_later() {
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    fixture.import(&bare, &[]);
    let second = work.commit("a", "2").await;
    let pushed = work.run(["push", "--quiet", "origin", "main"]).await;
    assert!(pushed.status.success() && pushed.stderr.is_empty(), "{pushed:?}");
    // A killed server leaves a socket without a listener.
    let server = fixture.serve_without_scan();
    fixture.until_updates("app", 1).await;
    drop(server);
    let third = work.commit("a", "3").await;
    let pushed = work.run(["push", "--quiet", "origin", "main"]).await;
    assert!(pushed.status.success() && pushed.stderr.is_empty(), "{pushed:?}");
    // The hook does not wait for a stopped server.
    let server = fixture.serve_without_scan();
    fixture.until_updates("app", 2).await;
    server.signal("STOP");
    let mut expected = vec![
        ("refs/heads/main".to_owned(), first, second.clone()),
        ("refs/heads/main".to_owned(), second, third.clone()),
    ];
    for n in 0..3 {
        let name = format!("refs/heads/b{n}");
        let pushed = work.run(["push", "--quiet", "origin", &format!("main:{name}")]).await;
        assert!(pushed.status.success() && pushed.stderr.is_empty(), "{pushed:?}");
        expected.push((name, zeros(), third.clone()));
    }
    server.signal("CONT");
    fixture.until_updates("app", 5).await;
    drop(server);
    // The program is gone.
    let hook = bare.path().join("hooks/post-receive");
    let text = std::fs::read_to_string(&hook).unwrap().replace(crate::world::program(), "/none/surehook");
    std::fs::write(&hook, &text).unwrap();
    assert!(text.contains("/none/surehook"));
    let pushed = work.run(["push", "--quiet", "origin", "main:refs/heads/b3"]).await;
    assert!(pushed.status.success() && pushed.stderr.is_empty(), "{pushed:?}");
    expected.push(("refs/heads/b3".into(), zeros(), third));
    let _server = fixture.serve_without_scan();
    assert_eq!(fixture.until_updates("app", 6).await, expected);
}

#[tokio::test]
async fn hook_socket_ignores_invalid_messages() {
    let fixture = Fixture::new().await;
    let (bare, work, _) = fixture.with_a_commit("app.git").await;
    fixture.import(&bare, &[]);
    fixture.world.run(&["repo", "create", "hosted"]);
    let hosted = fixture.world.json(&["repo", "show", "hosted"])["repository_id"].as_str().unwrap().to_owned();
    let mut server = fixture.serve_without_scan();
    let socket = fixture.socket_of(bare.path());
    // The socket is bound concurrently with the server's start.
    let created = try_eventually(DEADLINE, async || std::fs::metadata(&socket).ok()).await;
    let mode = created.unwrap().permissions().mode() & 0o777;
    assert_eq!(mode, if rustix::process::geteuid().is_root() { 0o666 } else { 0o600 });
    let sender = UnixDatagram::unbound().unwrap();
    let noise = [
        Vec::new(),
        vec![b'x'; 100_000],
        b"\xff\x00".to_vec(),
        hosted.into_bytes(),
        b"6f9619ff-8b86-d011-b42d-00c04fc964ff".to_vec(),
    ];
    sender.set_nonblocking(true).unwrap();
    for message in noise.iter().cycle().take(5000) {
        // Sending fails while the queue is full.
        let _ = sender.send_to(message, &socket);
    }
    let next = work.commit("a", "2").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    // The push's notification may have been dropped, so send it again.
    let captured = try_eventually(DEADLINE, async || {
        let id = fixture.world.json(&["repo", "show", "app"])["repository_id"].as_str().unwrap().to_owned();
        let _ = sender.send_to(id.as_bytes(), &socket);
        (fixture.updates("app").await.len() == 1).then_some(())
    })
    .await;
    assert!(captured.is_some());
    assert_eq!(fixture.updates("app").await[0].2, next);
    server.signal("TERM");
    assert_eq!(server.ended().await, Some(0));
    assert!(!socket.exists(), "shutdown removes the hook socket");
}
