//! Where a row of the matrix happens: a server, a receiver and a PostgreSQL as processes, repositories, and points to arm.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Child, Output, Stdio};

use surehook_testkit::git::Checkout;
use surehook_testkit::ledger::{self, PushLog};
use surehook_testkit::postgres::{self, Client, Cluster, Settings};
use surehook_testkit::{eventually, try_eventually};

use crate::world::{DEADLINE, Running, SECRET, World, script};

/// The repository whose pushes arrive.
pub(crate) const APP: &str = "app";
/// The repository whose pushes die at first, and are replayed.
pub(crate) const LATE: &str = "late";
/// The git hooks at which a push can be paused, with their names in the matrix.
const HOOKS: [(&str, &str); 4] = [
    ("pre-receive", "git.pack_stored"),
    ("reference-transaction prepared", "git.refs_locked"),
    ("reference-transaction committed", "git.refs_moved"),
    ("post-receive", "git.refs_settled"),
];
const WRONG_SECRET: &str = "not the secret";

pub(crate) struct Deployment {
    pub(crate) world: World,
    pub(crate) cluster: Cluster,
    server: Option<Running>,
    receiver: Option<Running>,
    token: String,
    points: PathBuf,
    pushes: u32,
    /// The refs that pushes have tried to delete.
    deletions: BTreeSet<(&'static str, String)>,
    tries: BTreeMap<&'static str, PushLog>,
    /// How often a command may have been started for a second time.
    pub(crate) repeats_allowed: usize,
}

impl Deployment {
    pub(crate) async fn new() -> Self {
        let mut world = World::new().await;
        let cluster = Cluster::start(Settings::default()).await;
        let admin = postgres::connect(&cluster.url("postgres")).await;
        admin.batch_execute("CREATE DATABASE surehook").await.unwrap();
        admin.batch_execute("CREATE DATABASE receiver").await.unwrap();
        world.database_url = cluster.url("surehook");
        let points = world.enable_crash_points();
        let tries = BTreeMap::from([(APP, PushLog::default()), (LATE, PushLog::default())]);
        let (server, receiver, token) = (None, None, String::new());
        let deletions = BTreeSet::new();
        let mut deployment =
            Self { world, cluster, server, receiver, token, points, pushes: 0, deletions, tries, repeats_allowed: 0 };
        deployment.start_missing();
        for repository in [APP, LATE] {
            deployment.world.run(&["repo", "create", repository]);
            deployment.install_hooks(repository);
        }
        deployment.token = deployment.world.json(&["token", "create", "--admin"])["token"].as_str().unwrap().to_owned();
        let url = deployment.receiver_url();
        let many_retries = ["--retry-max-delay", "200ms", "--max-attempts", "1000", "--max-transient-failures", "1000"];
        deployment.world.endpoint(APP, APP, &url, &many_retries);
        deployment.world.endpoint(
            LATE,
            LATE,
            &url,
            &["--retry-max-delay", "200ms", "--max-transient-failures", "1000"],
        );
        deployment
    }

    fn receiver_url(&self) -> String {
        format!("http://{}/", self.receiver.as_ref().unwrap().address)
    }

    fn bare(&self, repository: &str) -> PathBuf {
        self.world.data().join(format!("repositories/{repository}.git"))
    }

    /// Installs an update hook that rejects some refs, and hooks that pause like the product's crash points.
    fn install_hooks(&self, repository: &str) {
        let hooks = self.bare(repository).join("hooks");
        std::fs::create_dir_all(&hooks).unwrap();
        script(&hooks, "update", "#!/bin/sh\ncase $1 in refs/heads/refused-*) exit 1 ;; esac\n");
        let mut texts: BTreeMap<&str, String> = BTreeMap::new();
        for (when, point) in HOOKS {
            let (hook, phase) = when.split_once(' ').unwrap_or((when, ""));
            let point = self.points.join(point).display().to_string();
            let stop = format!(
                "if [ \"$1\" = '{phase}' ] && mv {point} {point}.reached 2>/dev/null; then\n\
                 echo $PPID >{point}.reached; while [ -e {point}.reached ]; do sleep 0.01; done; fi\n"
            );
            texts.entry(hook).or_insert_with(|| "#!/bin/sh\ncat >/dev/null\n".into()).push_str(&stop);
        }
        for (hook, text) in texts {
            script(&hooks, hook, &text);
        }
    }

    /// Starts the processes that are not running.
    pub(crate) fn start_missing(&mut self) {
        if self.server.is_none() {
            self.server = Some(self.world.serve());
        }
        if self.receiver.is_none() {
            let exec = format!("echo $SUREHOOK_WEBHOOK_ID >>{}", self.starts().display());
            let arguments = ["receive", "--listen", "127.0.0.1:0", "--secret", SECRET, "--exec", &exec];
            self.receiver = Some(self.world.start_with(&self.cluster.url("receiver"), &arguments));
            if !self.token.is_empty() {
                // `dead_letter` updates the other endpoint before each use.
                self.world.run(&["endpoint", "set", APP, "--url", &self.receiver_url()]);
            }
        }
    }

    fn starts(&self) -> PathBuf {
        self.world.data().join("starts")
    }

    pub(crate) fn arm(&self, point: &str) {
        std::fs::write(self.points.join(point), "").unwrap();
    }

    /// Waits until a process is paused at the point, and returns its id.
    pub(crate) async fn reached(&self, point: &str) -> u32 {
        let path = self.points.join(format!("{point}.reached"));
        let read_pid = async || std::fs::read_to_string(&path).ok()?.trim().parse().ok();
        match try_eventually(DEADLINE, read_pid).await {
            Some(process) => process,
            None => panic!("nobody came to {point}:\n{}", self.world.log_tail()),
        }
    }

    /// Resumes the process that is paused at the point.
    pub(crate) fn release(&self, point: &str) {
        for name in [format!("{point}.reached"), point.to_owned()] {
            // The point may not be armed any more.
            let _ = std::fs::remove_file(self.points.join(name));
        }
    }

    pub(crate) fn server_id(&self) -> u32 {
        self.server.as_ref().unwrap().id()
    }

    /// Ends a process by SIGKILL, whichever it is.
    pub(crate) async fn kill(&mut self, process: u32) {
        for slot in [&mut self.server, &mut self.receiver] {
            if slot.as_ref().is_some_and(|running| running.id() == process) {
                let mut running = slot.take().unwrap();
                running.signal("KILL");
                running.ended().await;
                return;
            }
        }
        rustix::process::kill_process(
            rustix::process::Pid::from_raw(process.cast_signed()).unwrap(),
            rustix::process::Signal::KILL,
        )
        .unwrap();
    }

    pub(crate) async fn restart_all(&mut self) {
        self.kill(self.server_id()).await;
        self.kill(self.receiver.as_ref().unwrap().id()).await;
        self.start_missing();
    }

    /// The git that the server has started for a push.
    pub(crate) fn git_child(&self) -> u32 {
        let parent = self.server_id().to_string();
        let children = std::fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| {
            let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
            let (head, rest) = stat.rsplit_once(") ")?;
            (head.ends_with("(git") && rest.split(' ').nth(1) == Some(&parent))
                .then(|| head.split(' ').next()?.parse().ok())?
        });
        children.max().expect("a git child lives")
    }

    /// Starts a push that updates main, creates a topic branch, deletes the previous one, and includes a ref that the
    /// update hook rejects.
    pub(crate) async fn push(&mut self, work: &Checkout<'_>, repository: &'static str) -> Push {
        self.pushes += 1;
        let n = self.pushes;
        let commit = work.commit("file", &n.to_string()).await;
        let url = format!("http://ci:{}@{}/{repository}.git", self.token, self.server.as_ref().unwrap().address);
        let names = ["refs/heads/main".to_owned(), format!("refs/heads/topic-{n}"), format!("refs/heads/refused-{n}")];
        let option = format!("--push-option=topic-{n}");
        let mut arguments: Vec<String> = ["push", "--porcelain", &option, &url].map(Into::into).to_vec();
        arguments.extend(names.iter().map(|name| format!("+HEAD:{name}")));
        let mut wanted: Vec<(String, String)> = names[..2].iter().map(|name| (name.clone(), commit.clone())).collect();
        // Delete each topic only once. A dead server's git may still delete it, and a deletion without an old value
        // would reject the whole push.
        let refs = ledger::refs(&self.world.git.at(self.bare(repository))).await;
        let mut topics = refs.into_keys().filter(|name| name.contains("topic"));
        if let Some(old) = topics.find(|name| self.deletions.insert((repository, name.clone()))) {
            arguments.push(format!(":{old}"));
            wanted.push((old, ledger::ZEROS.into()));
        }
        self.tries.get_mut(repository).unwrap().attempt(&wanted);
        let mut command = work.command(&arguments);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let running = tokio::spawn(async move { command.output().await.unwrap() });
        Push { repository, wanted, running }
    }

    /// Waits for a push to finish and returns git's output.
    pub(crate) async fn end(&mut self, push: Push) -> Output {
        let output = push.running.await.unwrap();
        self.tries.get_mut(push.repository).unwrap().note(&push.wanted, &output);
        output
    }

    /// A push to the repository whose deliveries die at first, until it is dead.
    pub(crate) async fn dead_letter(&mut self, work: &Checkout<'_>) {
        let url = self.receiver_url();
        self.world.run(&["endpoint", "set", LATE, "--url", &url, "--secret", WRONG_SECRET, "--max-attempts", "1"]);
        let push = self.push(work, LATE).await;
        let output = self.end(push).await;
        let dead = "SELECT count(*) FROM outbox_dlq WHERE state = 'dead'";
        let idle = "SELECT count(*) FROM outbox_lanes WHERE ready_at IS NOT NULL";
        let dead_lettered = async || (self.count(dead).await? > 0 && self.count(idle).await? == 0).then_some(());
        let dead_lettered = try_eventually(DEADLINE, dead_lettered).await;
        assert!(dead_lettered.is_some(), "{}\n{}", String::from_utf8_lossy(&output.stderr), self.world.log_tail());
        self.world.run(&["endpoint", "set", LATE, "--secret", SECRET, "--max-attempts", "1000"]);
    }

    /// `surehook dlq replay --all`, still running.
    pub(crate) fn replay(&self) -> Child {
        let mut command = self.world.command(&self.world.database_url, &["dlq", "replay", "--all"]);
        command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
    }

    /// No git of ours works in the repository any more.
    async fn until_unlocked(&self, repository: &str) {
        let bare = self.bare(repository);
        let lock = std::fs::File::open(bare.join("surehook.lock")).unwrap();
        eventually(DEADLINE, async || {
            rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).ok()
        })
        .await;
    }

    pub(crate) async fn until_git_exits(&self) {
        for repository in [APP, LATE] {
            self.until_unlocked(repository).await;
        }
    }

    async fn sql(&self) -> Option<Client> {
        postgres::try_connect(&self.world.database_url).await.ok()
    }

    async fn count(&self, sql: &str) -> Option<i64> {
        Some(self.sql().await?.query_one(sql, &[]).await.ok()?.get(0))
    }

    /// The number of duplicates that the receiver has logged, by `X-Webhook-Id`.
    pub(crate) fn repeats(&self) -> BTreeMap<String, usize> {
        let log = self.world.log();
        let mut repeats = BTreeMap::new();
        for line in log.lines().filter(|line| line.contains("duplicate delivery ignored")) {
            assert!(line.contains("same_body=true"), "{line}");
            let id = line.split('"').nth(1).unwrap();
            *repeats.entry(id.to_owned()).or_default() += 1;
        }
        repeats
    }

    /// Waits until every ref update is captured, delivered and built exactly once.
    pub(crate) async fn settle(&self, what: &str) {
        self.until_git_exits().await;
        let mut reason = String::new();
        // A new connection would plan every query again.
        let sql = postgres::connect(&self.world.database_url).await;
        let inbox = postgres::connect(&self.cluster.url("receiver")).await;
        let settled = try_eventually(DEADLINE, async || match self.discrepancy(&sql, &inbox).await {
            None => Some(()),
            Some(found) => {
                reason = found;
                None
            }
        })
        .await;
        assert!(settled.is_some(), "{what}: {reason}\n{}", self.world.log_tail());
    }

    /// The first discrepancy between disk, outbox and receiver, if any.
    async fn discrepancy(&self, sql: &Client, inbox: &Client) -> Option<String> {
        // The cheapest check goes first, because it fails for most of the wait.
        if !values(inbox, "SELECT state FROM inbox_builds WHERE state IN ('queued', 'running')").await.is_empty() {
            return Some("builds are unfinished".into());
        }
        let mut events = BTreeSet::new();
        for (repository, tries) in &self.tries {
            let bare = self.bare(repository);
            let refs = ledger::refs(&self.world.git.at(&bare)).await;
            let recorded = ledger::events(sql, repository).await;
            if let Some(wrong) = ledger::disagreement(&bare, &refs, &recorded, tries) {
                return Some(format!("{repository}: {wrong}"));
            }
            events.extend(recorded.into_iter().map(|recorded| recorded.event_id));
        }
        let built = values(inbox, "SELECT event_id FROM inbox_builds").await;
        if built != events {
            return Some(format!("{} builds are not those of {} events", built.len(), events.len()));
        }
        let arrived = values(inbox, "SELECT webhook_id FROM inbox_builds").await;
        if arrived != values(sql, "SELECT delivery_id::text FROM outbox_deliveries").await {
            return Some("what arrived has other ids than what was sent".into());
        }
        let events = i64::try_from(events.len()).unwrap();
        for (what, sql, query, expected) in [
            ("deliveries published", sql, "SELECT count(*) FROM outbox_status WHERE status = 'published'", events),
            ("deliveries", sql, "SELECT count(DISTINCT delivery_id) FROM outbox_deliveries", events),
            ("recorded successes", sql, "SELECT count(*) FROM outbox_attempts WHERE ends = 'published'", events),
            ("open dead letters", sql, "SELECT count(*) FROM outbox_dlq WHERE state <> 'delivered'", 0),
            (
                "lanes with work",
                sql,
                "SELECT count(*) FROM outbox_lanes WHERE ready_at IS NOT NULL OR owner IS NOT NULL",
                0,
            ),
            ("builds", inbox, "SELECT count(*) FROM inbox_builds", events),
            (
                "finished builds",
                inbox,
                "SELECT count(*) FROM inbox_builds WHERE state = 'finished' AND exit_code = 0",
                events,
            ),
            // Last, since it reads all payloads.
            ("events without the option of their push", sql, OPTION_LOST, 0),
        ] {
            let found: i64 = sql.query_one(query, &[]).await.unwrap().get(0);
            if found != expected {
                return Some(format!("{found} {what}, not {expected}"));
            }
        }
        let starts = std::fs::read_to_string(self.starts()).unwrap_or_default();
        let (all, mut distinct) = (starts.lines().count(), starts.lines().collect::<Vec<_>>());
        distinct.sort_unstable();
        distinct.dedup();
        if i64::try_from(distinct.len()) != Ok(events) || all > distinct.len() + self.repeats_allowed {
            return Some(format!("{all} commands were started for {} of {events} events", distinct.len()));
        }
        None
    }
}

/// The values of a one-column query.
async fn values(sql: &Client, query: &str) -> BTreeSet<String> {
    sql.query(query, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

/// Each push names in its option the topic that it makes.
const OPTION_LOST: &str = "
    SELECT count(*) FROM (SELECT convert_from(payload, 'UTF8')::jsonb AS told FROM outbox_events OFFSET 0) AS events
     WHERE told ->> 'ref' LIKE 'refs/heads/topic-%' AND (told ->> 'created')::boolean
       AND 'refs/heads/' || (told -> 'push_options' ->> 0) IS DISTINCT FROM told ->> 'ref'";

/// A running push.
pub(crate) struct Push {
    repository: &'static str,
    wanted: Vec<(String, String)>,
    running: tokio::task::JoinHandle<Output>,
}
