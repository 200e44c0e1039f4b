//! Pushes whose payloads are far larger than their objects, on a server with little memory.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::Value;
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, try_eventually};

use crate::world::{Running, World, payloads};

const MIB: usize = 1024 * 1024;
const MEMORY_CAP: u64 = 512 * 1024 * 1024;
const BRIEF_BYTES_MAX: usize = 4096;
const SEQUENCE: &str = "SELECT last_sequence FROM repositories WHERE name = 'app'";
const IS_DELIVERED: &str = "
    SELECT count(*) WHERE NOT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL OR held_since IS NOT NULL)
                      AND NOT EXISTS (SELECT FROM outbox_jobs WHERE state = 'running')";
/// Doubles a value with each commit.
const GREEDY: &str = r#"{% set ns = namespace(t="") %}{% for c in commits %}{% set ns.t = ns.t ~ ns.t ~ c.message %}{% endfor %}{"text": "{{ ns.t[:200] }}"}"#;

/// Adds an endpoint whose requests do not time out, so that a busy server repeats none.
fn add_endpoint(world: &World, name: &str, repository: &str, url: &str, options: &[&str]) {
    world.endpoint(name, repository, url, &[options, &["--timeout", "120s"]].concat());
}

fn serve_capped(world: &World) -> Running {
    // Thread stacks count towards the cap, so their number must not depend on the machine.
    let threads = [("TOKIO_WORKER_THREADS", "2")];
    let server = world.start_in(&world.database_url, &["serve", "--listen", "127.0.0.1:0"], &threads);
    let pid = Pid::from_raw(server.id().cast_signed());
    for (resource, limit) in [(Resource::Data, MEMORY_CAP), (Resource::Core, 0)] {
        prlimit(pid, resource, Rlimit { current: Some(limit), maximum: Some(limit) }).unwrap();
    }
    server
}

/// A fast-import command for a commit that adds these files.
fn commit(name: &str, message: &str, paths: impl IntoIterator<Item = String>) -> String {
    let files: String = paths.into_iter().flat_map(|path| ["M 644 :1 ".into(), path, "\n".into()]).collect();
    format!("commit {name}\nmark :2\ncommitter A <a@example.com> 0 +0000\ndata {}\n{message}\n{files}\n", message.len())
}

/// Imports `commits`, and creates `count` refs under `prefix` on the last one.
async fn import(work: &Checkout<'_>, commits: &str, prefix: &str, count: usize) {
    let mut script = format!("blob\nmark :1\ndata 0\n{commits}");
    (0..count).for_each(|number| writeln!(script, "reset {prefix}/{number:04}\nfrom :2\n").unwrap());
    work.feed(&["fast-import", "--quiet"], script.as_bytes()).await;
}

/// Pushes all refs under `prefix`, and returns the sizes and payloads of their events, and the bytes in all formats.
async fn push(world: &World, work: &Checkout<'_>, prefix: &str, options: &[&str]) -> (Vec<(usize, Value)>, usize) {
    let before = world.count(SEQUENCE).await;
    let refs = format!("{prefix}/*");
    let count = work.ok(["for-each-ref", prefix]).await.lines().count();
    let output = work.run([&["push", "--quiet", "origin", &format!("{refs}:{refs}")], options].concat()).await;
    assert!(output.status.success(), "{output:?}\n{}", world.log_tail());
    // The capture is long, so each wait only requires progress.
    let (mut sequence, last) = (before, before + i64::try_from(count).unwrap());
    while sequence < last {
        world.until("more events", &format!("SELECT (({SEQUENCE}) > {sequence})::integer::bigint")).await;
        sequence = world.count(SEQUENCE).await;
    }
    assert_eq!(sequence, last, "one event for every ref");
    let sql =
        "SELECT payload, (SELECT coalesce(sum(length(body)), 0) FROM outbox_bodies AS b WHERE b.event_id = e.event_id)
                 FROM outbox_events AS e WHERE aggregate_name = 'app' AND event_type = 'RepositoryPushed'
                ORDER BY created_at, position_in_call OFFSET $1";
    let (mut events, mut stored) = (Vec::new(), 0);
    for row in world.sql.query(sql, &[&before]).await.unwrap() {
        let payload: &[u8] = row.get(0);
        stored += payload.len() + usize::try_from(row.get::<_, i64>(1)).unwrap();
        events.push((payload.len(), serde_json::from_slice(payload).unwrap()));
    }
    (events, stored)
}

/// Checks that the first event is complete, the last one brief, and the total near the budget.
fn assert_budgeted((events, stored): &(Vec<(usize, Value)>, usize), flag: &str) {
    let ((_, first), (size, last)) = (&events[0], events.last().unwrap());
    assert_eq!((&first["head_commit"][flag], &last["head_commit"][flag]), (&false.into(), &true.into()));
    assert_eq!(last["head_commit"]["id"], last["after"]);
    assert!(*size <= BRIEF_BYTES_MAX, "{size} bytes");
    assert!(*stored < 40 * MIB, "{stored} bytes");
}

async fn push_everything(world: &World, work: &Checkout<'_>) {
    import(work, &commit("refs/x/message", &"\u{1}".repeat(65_000), []), "refs/tags/message", 520).await;
    assert_budgeted(&push(world, work, "refs/tags/message", &[]).await, "message_truncated");

    let files = (0..3000).map(|number| format!("src/{}/{number}", "d".repeat(60)));
    import(work, &commit("refs/x/files", "Files", files), "refs/tags/files", 500).await;
    assert_budgeted(&push(world, work, "refs/tags/files", &[]).await, "files_truncated");

    import(work, &commit("refs/x/options", "Options", []), "refs/tags/options", 200).await;
    let option = format!("--push-option={}", "\u{1}".repeat(1000));
    let (events, stored) = push(world, work, "refs/tags/options", &[option.as_str(); 60]).await;
    assert_eq!(events[0].1["push_options"].as_array().unwrap().len(), 60);
    assert_eq!(events[199].1["incomplete"][0], "push_options are shortened");
    assert!(stored < 40 * MIB, "{stored} bytes");

    import(work, &commit("refs/x/many", "One of many commits", []).repeat(40), "refs/heads/many", 1).await;
    let (events, _) = push(world, work, "refs/heads/many", &[]).await;
    assert_eq!(events[0].1["commits"].as_array().unwrap().len(), 40, "each push has its own budget");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: sends 7,000 webhooks"]
async fn huge_payloads_are_recorded_under_a_memory_cap() {
    let (world, receiver, other_receiver) =
        (World::new().await, Receiver::accepting().await, Receiver::accepting().await);
    let server = serve_capped(&world);
    let work = world.checkout(&world.repository(&server, "app")).await;
    for format in ["native", "github", "gitea", "gitlab", "slack"] {
        add_endpoint(&world, format, "app", &receiver.url("/"), &["--format", format]);
    }
    add_endpoint(&world, "template", "app", &receiver.url("/"), &["--template", GREEDY]);
    let (other_url, other) = (world.repository(&server, "other"), world.git.init("other").await);
    add_endpoint(&world, "other", "other", &other_receiver.url("/"), &[]);

    let is_done = AtomicBool::new(false);
    let large = async {
        push_everything(&world, &work).await;
        is_done.store(true, Ordering::SeqCst);
    };
    let small = async {
        for count in (1..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
            let commit = other.commit("file", &count.to_string()).await;
            other.ok(["push", "--quiet", &other_url, "HEAD:refs/heads/main"]).await;
            assert_eq!(payloads(&other_receiver.wait_for(count).await)[count - 1]["after"], commit);
            // One small push for each step of the large ones leaves the processor to them.
            let sequence = world.count(SEQUENCE).await;
            let has_advanced = async || is_done.load(Ordering::SeqCst) || world.count(SEQUENCE).await > sequence;
            try_eventually(DEADLINE, async || has_advanced().await.then_some(())).await;
        }
    };
    tokio::join!(large, small);

    // The backlog is long, so each wait only requires progress. A job may still be adding to it.
    while world.count(IS_DELIVERED).await == 0 {
        let done = world.count("SELECT sum(done_seq)::bigint FROM outbox_lanes").await;
        let more = format!("SELECT greatest(({IS_DELIVERED}), (sum(done_seq) > {done})::integer) FROM outbox_lanes");
        world.until("more deliveries", &more).await;
    }
    assert!(receiver.requests().len() >= 6 * 1220);
    assert_eq!(world.count("SELECT count(*) FROM outbox_dlq").await, 1, "only the template fails, for the 40 commits");
    assert_eq!(server.get("/healthz").await.0, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_fails_is_split() {
    let world = World::new().await;
    let server = serve_capped(&world);
    let work = world.checkout(&world.repository(&server, "app")).await;
    let reject = "
        CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'too large' USING ERRCODE = 'XX000'; END $$;
        CREATE TRIGGER reject BEFORE INSERT ON outbox_events FOR EACH ROW WHEN (NEW.position_in_call > 5) EXECUTE FUNCTION reject()";
    world.sql.batch_execute(reject).await.unwrap();
    import(&work, &commit("refs/x/a", "Small", []), "refs/tags/small", 20).await;
    let (events, _) = push(&world, &work, "refs/tags/small", &[]).await;
    assert!(events.iter().all(|(_, event)| event["sequence_epoch"] == events[0].1["sequence_epoch"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: renders 43 MB"]
async fn transactions_are_cut_by_rendered_size() {
    let world = World::new().await;
    let receiver = Receiver::accepting().await;
    let server = serve_capped(&world);
    let work = world.checkout(&world.repository(&server, "app")).await;
    // Five of these fill one transaction, so the job service renders for the sixth endpoint.
    let template = ["--template", "{{ ref }} {{ after * 45000 }}", "--content-type", "text/plain"];
    for number in 0..6 {
        add_endpoint(&world, &format!("t{number}"), "app", &receiver.url(&format!("/{number}")), &template);
    }
    import(&work, &commit("refs/x/b", "Large", []), "refs/tags/large", 4).await;
    push(&world, &work, "refs/tags/large", &[]).await;
    let requests = receiver.wait_for(24).await;
    for number in 0..6 {
        let own = requests.iter().filter(|request| request.path == format!("/{number}"));
        let refs: Vec<&str> = own.map(|request| request.text().split_once(' ').unwrap().0).collect();
        assert_eq!(refs, [0, 1, 2, 3].map(|tag| format!("refs/tags/large/{tag:04}")));
    }
    let rendered_inline = "SELECT count(DISTINCT created_at) FROM outbox_events WHERE (SELECT count(*) FROM jsonb_object_keys(routes)) = 5";
    assert_eq!(world.count(rendered_inline).await, 4);
}
