//! Stalled anonymous clients keep nobody else out.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::world::{DEADLINE, Running, World};

/// Forms and hooks, each.
const UPLOADS_MAX: usize = 64;
const FETCH_HEADERS: &str = "Content-Type: application/x-git-upload-pack-request\r\nGit-Protocol: version=2\r\n";

async fn begin(server: &Running, path: &str, headers: &str, length: usize) -> TcpStream {
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream
}

async fn status(stream: &mut TcpStream) -> u16 {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(timeout(DEADLINE, stream.read_u8()).await.unwrap().unwrap());
    }
    String::from_utf8_lossy(&head[9..12]).parse().unwrap()
}

async fn post(server: &Running, path: &str, headers: &str, body: &str) -> u16 {
    let mut stream = begin(server, path, headers, body.len()).await;
    stream.write_all(body.as_bytes()).await.unwrap();
    status(&mut stream).await
}

/// Sends the start of a body once the server waits for it, and never the rest.
async fn stall(server: &Running, path: &str, headers: &str, start: &str) -> TcpStream {
    let mut stream = begin(server, path, &format!("{headers}Expect: 100-continue\r\n"), start.len() + 1).await;
    assert_eq!(status(&mut stream).await, 100);
    stream.write_all(start.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn stalled_anonymous_requests_block_no_other_client() {
    let world = World::new().await;
    let config = world.data().join("surehook.toml");
    std::fs::write(&config, "git.fetches_max = 2").unwrap();
    let serve = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
    let server = world.start_with(&world.database_url, &serve);
    let work = world.checkout(&world.repository(&server, "private")).await;
    world.run(&["repo", "create", "public"]);
    world.run(&["repo", "set", "public", "--public-read"]);
    let public = format!("http://{}/public.git", server.address);
    let remote = world.json(&["repo", "follow", &public, "--name", "mirror", "--allow-private"]);
    world.run(&["repo", "set-remote", "mirror", "--paused"]);
    let hook_url = remote["hook_url"].as_str().unwrap();
    let hook = &hook_url[hook_url.find("/-/").unwrap()..];
    let token = world.json(&["token", "create", "--admin"]);

    let sign_in = format!("token={}", token["token"].as_str().unwrap());
    let secret = format!("X-Gitlab-Token: {}\r\n", remote["hook_secret"].as_str().unwrap());
    for (path, headers, body, accepted) in [("/-/sign-in", "", sign_in.as_str(), 303), (hook, &secret, "{}", 202)] {
        let mut stalled = Vec::new();
        for _ in 0..UPLOADS_MAX {
            stalled.push(stall(&server, path, "X-Gitlab-Token: wrong\r\n", "a").await);
        }
        assert_eq!(post(&server, path, headers, body).await, accepted, "{path}");
        // It lost its slot, unless its time ran out first.
        assert!([503, 408].contains(&status(&mut stalled[0]).await), "{path}");
    }

    // The long one gets a process, and the others do not.
    let long = format!("0014command=ls-refs\n0001{}", format!("0100ref-prefix {}\n", "x".repeat(240)).repeat(1000));
    let mut fetches = Vec::new();
    for start in [long.as_str(), "0014command", "0014command"] {
        fetches.push(stall(&server, "/public.git/git-upload-pack", FETCH_HEADERS, start).await);
    }
    work.commit("file", "text").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    work.ok(["fetch", "--quiet", "origin"]).await;
    work.ok(["ls-remote", &public]).await;
    assert_eq!(status(&mut fetches[0]).await, 408);
    assert_eq!(world.log().matches("reached the limit on concurrent anonymous fetches").count(), 1);
    assert_eq!(world.log().matches("aborted an anonymous fetch").count(), 1);
}

#[tokio::test]
async fn requests_with_wrong_tokens_leave_database_connections_free() {
    let world = World::new().await;
    let server = world.serve();
    let token = world.json(&["token", "create", "--admin"]);
    world.run(&["token", "revoke", token["token_id"].as_str().unwrap()]);
    let holder = world.database.client().await;
    holder.batch_execute("BEGIN; LOCK TABLE tokens").await.unwrap();
    let headers = format!("{FETCH_HEADERS}Authorization: Bearer {}\r\n", token["token"].as_str().unwrap());
    let mut guesses = Vec::new();
    for _ in 0..32 {
        guesses.push(begin(&server, "/app.git/git-upload-pack", &headers, 0).await);
    }
    let waiting = "SELECT least(count(*), 1) FROM pg_locks WHERE NOT granted AND relation = 'tokens'::regclass";
    world.until("a blocked token check", waiting).await;
    assert_eq!(server.get("/readyz").await.0, 200);
    holder.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(status(&mut guesses[0]).await, 401);
}
