//! Counts the work behind pushes, watches and events. Other loops can only add to a count, so a test retries until it sees
//! an undisturbed one.

use std::path::PathBuf;
use std::process::Command;

use surehook_testkit::receiver::Receiver;
use surehook_testkit::try_eventually;

use crate::world::{DEADLINE, World};

/// The calls that `calls.c` records.
struct Calls {
    library: PathBuf,
    log: PathBuf,
}

impl Calls {
    fn new(world: &World) -> Self {
        let [source, library, log] = ["calls.c", "calls.so", "calls.log"].map(|name| world.data().join(name));
        std::fs::write(&source, include_str!("calls.c")).unwrap();
        let mut compiler = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()));
        compiler.args([format!("-DLOG={log:?}"), format!("-DLIBRARY={library:?}")]);
        assert!(
            compiler.args(["-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl").status().unwrap().success()
        );
        Self { library, log }
    }

    /// The lines since the last call.
    fn take(&self) -> String {
        let lines = std::fs::read_to_string(&self.log).unwrap_or_default();
        std::fs::write(&self.log, "").unwrap();
        lines
    }
}

#[tokio::test]
async fn a_push_needs_few_processes_syncs_and_statements() {
    let world = World::new().await;
    let calls = Calls::new(&world);
    let preload = [("LD_PRELOAD", calls.library.to_str().unwrap())];
    let server = world.start_in(&world.database_url, &["serve", "--listen=127.0.0.1:0"], &preload);
    let work = world.checkout(&world.repository(&server, "sixteen-byte-app")).await;
    let keys = "SELECT uuid_send(repository_id) || name::bytea || (SELECT string_agg(token_hash, '') FROM tokens) FROM repositories";
    let keys = world.sql.query_one(keys, &[]).await.unwrap();
    std::fs::write(world.data().join("calls.log.keys"), keys.get::<_, &[u8]>(0)).unwrap();
    let mut pushes = 0;
    let mut least = [usize::MAX; 7];
    // Git runs receive-pack, unpack-objects and rev-list, and `true` in place of for-each-ref. It syncs three objects and
    // the ref, and git 2.56 also a temporary file. The capture syncs the ref, its directory, its reflog and the two marks.
    // Other loops send statements all the time, so only those about the repository or the token are counted.
    let git_syncs = if world.git.ok(["version"]).await.starts_with("git version 2.39.") { 4 } else { 5 };
    let most = [4, 0, 0, git_syncs, 5, 13, 10];
    let is_cheap = try_eventually(DEADLINE, async || {
        pushes += 1;
        work.commit("file", &pushes.to_string()).await;
        calls.take();
        work.ok(["push", "--quiet", "origin", "main"]).await;
        let log = calls.take();
        let counts =
            ["process", "process --git-dir", "fork surehook", "sync git", "sync surehook", "statement", "round trip"]
                .map(|kind| log.matches(kind).count());
        assert!(log.contains("process unpack-objects") && counts[3] >= 4 && counts[4] >= 5 && counts[5] > 0, "{log}");
        least = std::array::from_fn(|at| least[at].min(counts[at]));
        least.iter().zip(most).all(|(count, most)| *count <= most).then_some(())
    })
    .await;
    assert!(is_cheap.is_some(), "{least:?} exceeds {most:?}");
    world.until_push_events(pushes).await;
}

#[cfg(feature = "crash-points")]
#[tokio::test]
async fn a_watch_is_listed_only_after_a_change() {
    let (mut world, directory) = (World::new().await, tempfile::tempdir().unwrap());
    world.enable_loop_control();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    for name in ["team/first.git", "team/second.git"] {
        world.git.ok(["init", "--bare", &path(name)]).await;
    }
    std::fs::rename(path("team/second.git/HEAD"), path("HEAD")).unwrap();
    world.run(&["repo", "watch", &path("team")]);
    world.set_loop_interval("discovery", crate::world::NEVER);
    let level = [("SUREHOOK_LOG", "surehook::server::watch=debug")];
    let _server = world.start_in(&world.database_url, &["serve", "--listen=127.0.0.1:0"], &level);
    let is_listed = async || {
        let count = || world.log().matches("listing the watched directories").count();
        let before = count();
        world.run_loop("discovery").await;
        count() > before
    };
    let until_idle = async || {
        let idle = try_eventually(DEADLINE, async || (!is_listed().await).then_some(())).await;
        assert!(idle.is_some(), "every pass lists the tree:\n{}", world.log_tail());
    };
    until_idle().await;

    // The notifier ignores files, as it would any change if inotify were unavailable or had overflowed.
    std::fs::rename(path("HEAD"), path("team/second.git/HEAD")).unwrap();
    assert!(is_listed().await);
    world.set_loop_interval("discovery", std::time::Duration::from_millis(100));
    world.until("two repositories", "SELECT count(*) - 1 FROM repositories WHERE state = 'active'").await;
    world.set_loop_interval("discovery", crate::world::NEVER);
    until_idle().await;

    world.sql.batch_execute("UPDATE repositories SET directory_ids = '{}' WHERE name = 'first'").await.unwrap();
    assert!(is_listed().await, "a change in the database counts too");
}

#[tokio::test]
async fn registering_a_watched_repository_does_not_read_the_others() {
    const OTHERS: i64 = 5_000;
    let (world, directory) = (World::new().await, tempfile::tempdir().unwrap());
    world.run(&["repo", "create", "hosted"]);
    // The table is planned as small. The trigger stands for the growth during a large watch.
    let grow = format!(
        "ALTER TABLE repositories SET (autovacuum_enabled = false);
         ANALYZE repositories;
         CREATE FUNCTION grow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, object_format)
             SELECT gen_random_uuid(), 'other-' || n, NEW.storage_id, ('/other/' || n)::bytea, 'imported', 'detached', 'sha1'
               FROM generate_series(1, {OTHERS}) AS n;
             RETURN NULL;
         END $$;
         CREATE TRIGGER grow AFTER UPDATE OF watch_id ON repositories FOR EACH ROW WHEN (NEW.name = '16')
             EXECUTE FUNCTION grow()"
    );
    world.sql.batch_execute(&grow).await.unwrap();
    for number in 1..=30 {
        world.git.ok(["init", "--bare", directory.path().join(format!("{number:02}.git")).to_str().unwrap()]).await;
    }
    assert_eq!(world.json(&["repo", "watch", directory.path().to_str().unwrap()])["repositories"], 30);
    // A backend reports its statistics when it exits.
    world.until_disconnected().await;
    let statistic = |value: &str| format!("SELECT {value} FROM pg_stat_user_tables WHERE relname = 'repositories'");
    world.until("the statistics", &statistic(&format!("(n_tup_ins > {OTHERS})::integer::bigint"))).await;
    let rows = world.count(&statistic("seq_tup_read + idx_tup_fetch")).await;
    assert!(rows < 15 * OTHERS, "{rows} rows were read");
}

#[tokio::test]
async fn showing_a_push_needs_no_statement_per_endpoint() {
    const EACH: usize = 100;
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    let add_endpoints = async |prefix: &str, state: &str| {
        let sql = format!(
            "INSERT INTO endpoints (name, url, secret, allow_private, state)
             SELECT '{prefix}-' || n, $1, 's', true, '{state}' FROM generate_series(1, {EACH}) AS n"
        );
        world.sql.execute(&sql, &[&receiver.url("/")]).await.unwrap();
    };
    add_endpoints("delivered", "active").await;
    add_endpoints("paused", "paused").await;
    let server = world.serve();
    let work = world.checkout(&world.repository(&server, "app")).await;
    let commit = work.commit("file", "text").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    let delivered = format!("SELECT count(*) / {EACH} FROM outbox_status WHERE status = 'published'");
    world.until("the deliveries", &delivered).await;
    add_endpoints("later", "active").await;

    let events = world.json(&["event", "list", "--repo=app"]);
    let calls = Calls::new(&world);
    for arguments in [["event", "show", events[0]["event_id"].as_str().unwrap()], ["status", &commit, "--repo=app"]] {
        let mut command = world.command(&world.database_url, &arguments);
        let output = command.arg("--json").env("LD_PRELOAD", &calls.library).output().unwrap();
        let shown = String::from_utf8_lossy(&output.stdout);
        // The outcome also names a paused endpoint.
        for (text, count) in [("\"delivered-", EACH), ("\"paused-", EACH + 1), ("was added after the event", EACH)] {
            assert_eq!(shown.matches(text).count(), count, "{text}: {}", String::from_utf8_lossy(&output.stderr));
        }
        let messages = calls.take().matches("message").count();
        assert!((1..2 * EACH).contains(&messages), "{arguments:?}: {messages}");
    }
}
