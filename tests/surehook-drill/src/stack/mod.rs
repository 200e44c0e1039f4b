//! The temporary installation for a run: two PostgreSQL clusters, the sender, repositories, the fault proxy, the
//! gateway and the receiver.

mod forge;
pub mod gate;
pub mod process;
pub mod toxiproxy;
pub mod volume;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use surehook_testkit::git::Sandbox;
use surehook_testkit::postgres::{Cluster, Settings, connect};
use surehook_testkit::pusher::Target;
use surehook_testkit::rng::SeededRng;
use surehook_testkit::sshd::{self, SshServer};
use tokio::sync::Mutex as AsyncMutex;

use crate::against::Against;
use crate::forge::{ENDPOINT, FILTER, Format};
use crate::scenario::{Scenario, Shape};
use forge::ForgeReceiver;
use gate::Gate;
use process::{Launcher, Running};
use toxiproxy::Proxy;
use volume::SmallVolume;

/// Must contain no single quote, because the baseline hooks quote it.
const SECRET: &str = "the drill_s secret, long enough for everybody";
/// The time allowed for a restart.
const BACK_WITHIN: Duration = Duration::from_secs(120);
const BETWEEN_STARTS: Duration = Duration::from_millis(200);
/// Scans are often enough to be seen within a run, the grace short enough for many restarts.
const CONFIG: &str = "[shutdown]\ngrace_s = 2\n[scan]\nevery_s = 5\n[alerts]\nevery_s = 5\n";
const REFUSING_HOOK: &str = "#!/bin/sh\ncase $1 in refs/heads/refused-*) exit 1 ;; esac\n";

/// A repository that is pushed to.
#[derive(Clone, Debug)]
pub struct Remote {
    /// Its name at surehook.
    pub name: String,
    /// Its directory.
    pub path: PathBuf,
    /// Whether it is pushed to through surehook.
    pub is_hosted: bool,
}

/// The running components.
pub struct Stack {
    /// The sender under test.
    pub against: Against,
    /// Git clients.
    pub git: Sandbox,
    /// The sender's PostgreSQL.
    pub sender: Cluster,
    /// The receiver's PostgreSQL.
    pub receiving: Cluster,
    /// The gateway in front of the receiver.
    pub gate: Gate,
    /// The fault proxy.
    pub proxy: Proxy,
    /// The repositories.
    pub remotes: Vec<Remote>,
    /// The file to which builds append their results.
    pub results: PathBuf,
    /// The volume of the sender's PostgreSQL, if one could be mounted.
    pub volume: Option<SmallVolume>,
    /// How programs are started.
    pub launcher: Launcher,
    pub(crate) forge: Option<ForgeReceiver>,
    /// Gives the status API one address across restarts, if the receiver reports its builds.
    pub(crate) status_gate: Option<Gate>,
    /// Where the server is at present.
    address: Mutex<String>,
    token: String,
    ssh: Option<SshServer>,
    server: AsyncMutex<Option<Running>>,
    workers: AsyncMutex<Vec<Running>>,
    receiver: AsyncMutex<Option<Running>>,
    // Removed last.
    directory: Option<tempfile::TempDir>,
}

/// The options of a stack.
#[derive(Debug)]
pub struct StackOptions<'a> {
    /// The sender under test.
    pub against: Against,
    /// The program `surehook`.
    pub surehook: PathBuf,
    /// The scenario.
    pub scenario: Scenario,
    /// The workload.
    pub shape: &'a Shape,
    /// Take the testkit's fault proxy.
    pub builtin_proxy: bool,
}

impl Stack {
    /// Starts everything.
    pub async fn start(wanted: StackOptions<'_>, rng: SeededRng, say: impl Fn(&str)) -> anyhow::Result<Self> {
        let StackOptions { against, surehook, scenario, shape, builtin_proxy } = wanted;
        let directory = tempfile::Builder::new().prefix("surehook-drill-").tempdir_in("/var/tmp");
        let directory = directory.context("cannot create a directory in /var/tmp")?;
        std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755))?;
        let path = directory.path().to_owned();
        for name in ["data", "receive", "elsewhere"] {
            std::fs::create_dir(path.join(name))?;
        }
        let volume = if scenario == Scenario::KillPostgres { SmallVolume::mount(&path.join("volume")) } else { None };
        let parent_directory = volume.as_ref().map(|volume| volume.path().to_owned());
        say("starting the databases, the receiver and its gateway …");
        let (sender, receiving) = tokio::join!(
            Cluster::start(Settings { durable: true, parent_directory, ..Settings::default() }),
            Cluster::start(Settings { durable: true, ..Settings::default() })
        );
        for (cluster, name) in [(&sender, "surehook"), (&receiving, "receiver")] {
            let admin = connect(&cluster.url("postgres")).await;
            crate::store::create_database(&admin, name).await?;
        }
        let gate = Gate::open(rng).await.context("cannot start the gateway")?;
        let proxy = Proxy::start(&gate.address().to_string(), builtin_proxy, &say).await?;
        let ssh = (shape.imported > 0 && sshd::is_installed()).then(|| SshServer::start(&path.join("ssh")));
        ssh.iter().for_each(SshServer::allow_git_shell);
        let mut stack = Self {
            against,
            git: Sandbox::new(),
            sender,
            receiving,
            gate,
            proxy,
            remotes: Vec::new(),
            results: path.join("results"),
            volume,
            launcher: Launcher { surehook, directory: path },
            forge: None,
            status_gate: None,
            address: Mutex::default(),
            token: String::new(),
            ssh,
            server: AsyncMutex::default(),
            workers: AsyncMutex::default(),
            receiver: AsyncMutex::default(),
            directory: Some(directory),
        };
        stack.start_receiver().await?;
        match against {
            Against::Surehook => stack.set_up_surehook(shape).await?,
            Against::Naive | Against::Textbook => stack.set_up_other(shape).await?,
        }
        Ok(stack)
    }

    /// Adds a second endpoint with a forge format and a ref filter.
    pub(crate) async fn add_forge_endpoint(
        &mut self,
        format: Format,
        shape: &Shape,
        rng: SeededRng,
    ) -> anyhow::Result<()> {
        let forge = ForgeReceiver::start(format, rng).await.context("cannot start the forge-format receiver")?;
        let url = format!("http://{}/", forge.gate.address());
        let add =
            ["endpoint", "add", ENDPOINT, "--repo=*", "--url", &url, "--format", format.name(), "--allow-private"];
        self.surehook(&[&add[..], &FILTER, &shape.endpoint].concat()).await?;
        self.forge = Some(forge);
        Ok(())
    }

    /// Makes the gateway drop webhooks, and restarts the receiver so that it reports the builds of the others.
    pub(crate) async fn start_dropping(&mut self, rng: SeededRng) -> anyhow::Result<()> {
        self.gate.start_dropping();
        if self.against != Against::Surehook {
            return Ok(());
        }
        crate::store::keep_missing_builds(&connect(&self.sender_url()).await).await?;
        let gate = Gate::open(rng).await.context("cannot start the gateway for statuses")?;
        gate.lead_to(&self.server_address());
        self.status_gate = Some(gate);
        std::fs::write(self.directory().join("token"), &self.token)?;
        if let Some(receiver) = self.take_receiver().await {
            receiver.kill().await;
        }
        self.start_receiver().await
    }

    /// Turns the faults of every gate on or off.
    pub(crate) fn fail_gates(&self, fails: bool) {
        self.gate.fail(fails);
        if let Some(forge) = &self.forge {
            forge.gate.fail(fails);
        }
    }

    /// The run's directory.
    pub fn directory(&self) -> &Path {
        &self.launcher.directory
    }

    /// The sender's database.
    pub fn sender_url(&self) -> String {
        self.sender.url("surehook")
    }

    /// The receiver's database.
    pub fn receiver_url(&self) -> String {
        self.receiving.url("receiver")
    }

    /// Where webhooks go.
    pub fn webhook_url(&self) -> String {
        format!("http://{}/", self.proxy.address)
    }

    /// The secret of sender and receiver.
    pub fn secret(&self) -> &'static str {
        SECRET
    }

    /// Where a client pushes to.
    pub fn target(&self, remote: &Remote, number: usize) -> Target {
        if remote.is_hosted {
            let address = self.address.lock();
            let url = format!("http://drill:{}@{address}/{}.git", self.token, remote.name);
            return Target { url, settings: Vec::new() };
        }
        match &self.ssh {
            Some(ssh) if number.is_multiple_of(2) => {
                Target { url: ssh.url(&remote.path.display().to_string()), settings: vec![ssh.client_setting()] }
            }
            _ => Target { url: format!("file://{}", remote.path.display()), settings: Vec::new() },
        }
    }

    /// Text that identifies this run's clients in a command line.
    pub fn mark_of_clients(&self) -> &str {
        if self.token.is_empty() {
            self.directory().to_str().expect("the temporary path is ASCII")
        } else {
            &self.token
        }
    }

    async fn set_up_surehook(&mut self, shape: &Shape) -> anyhow::Result<()> {
        std::fs::write(self.directory().join("surehook.toml"), CONFIG)?;
        self.start_server().await?;
        let token = self.surehook(&["token", "create", "--admin", "--json"]).await?;
        let token: serde_json::Value = serde_json::from_str(&token).context("surehook token create --json")?;
        token["token"].as_str().context("token create returned no token")?.clone_into(&mut self.token);
        let webhooks = self.webhook_url();
        let endpoint =
            ["endpoint", "add", "ci", "--repo", "*", "--url", &webhooks, "--secret", SECRET, "--allow-private"];
        self.surehook(&[&endpoint[..], &shape.endpoint].concat()).await?;
        for number in 1..=shape.hosted {
            let name = format!("hosted-{number}");
            self.surehook(&["repo", "create", &name]).await?;
            let path = self.data().join(format!("repositories/{name}.git"));
            self.remotes.push(Remote { name, path, is_hosted: true });
        }
        for number in 1..=shape.imported {
            let remote = self.bare(&format!("imported-{number}")).await?;
            self.surehook(&["repo", "import", &remote.path.display().to_string(), "--name", &remote.name]).await?;
            self.remotes.push(remote);
        }
        for remote in self.remotes.iter().filter(|remote| remote.is_hosted) {
            install(&remote.path, "update", REFUSING_HOOK)?;
        }
        for _ in 0..shape.workers {
            self.start_worker().await?;
        }
        Ok(())
    }

    async fn set_up_other(&mut self, shape: &Shape) -> anyhow::Result<()> {
        for number in 1..=shape.hosted + shape.imported {
            let remote = self.bare(&format!("plain-{number}")).await?;
            install(&remote.path, "update", REFUSING_HOOK)?;
            install(&remote.path, "post-receive", &self.against.hook(self, &remote)?)?;
            self.remotes.push(remote);
        }
        if self.against == Against::Textbook {
            self.start_worker().await?;
        }
        Ok(())
    }

    async fn bare(&self, name: &str) -> anyhow::Result<Remote> {
        let path = self.directory().join(format!("elsewhere/{name}.git"));
        self.git.ok(["init", "--quiet", "--bare", "--", &path.display().to_string()]).await;
        // The audit needs a reflog for every ref.
        self.git.at(&path).ok(["config", "core.logAllRefUpdates", "always"]).await;
        Ok(Remote { name: name.to_owned(), path, is_hosted: false })
    }

    fn data(&self) -> PathBuf {
        self.directory().join("data")
    }

    /// Runs a command of surehook on the sender's database.
    pub async fn surehook(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.launcher.run(&self.sender_url(), &self.data(), arguments).await
    }

    /// Starts `serve` where none runs.
    pub async fn start_server(&self) -> anyhow::Result<()> {
        let config = self.directory().join("surehook.toml").display().to_string();
        let arguments = ["serve", "--listen", "127.0.0.1:0", "--config", &config];
        let mut server = self.server.lock().await;
        let (url, data) = (self.sender_url(), self.data());
        let running = again(async || self.launcher.start(&url, &data, "serve", &arguments, &[]).await).await?;
        running.address.clone_into(&mut *self.address.lock());
        self.status_gate.iter().for_each(|gate| gate.lead_to(&running.address));
        *server = Some(running);
        Ok(())
    }

    /// Takes the server, so that its exit does not count as unexpected.
    pub async fn take_server(&self) -> Option<Running> {
        self.server.lock().await.take()
    }

    /// Starts one worker more.
    pub async fn start_worker(&self) -> anyhow::Result<()> {
        let (url, data) = (self.sender_url(), self.data());
        let running = match self.against {
            Against::Surehook => {
                again(async || self.launcher.start(&url, &data, "worker", &["worker"], &[]).await).await?
            }
            Against::Naive => bail!("the naive sender has no workers"),
            Against::Textbook => {
                let itself = Launcher { surehook: std::env::current_exe()?, ..self.launcher.clone() };
                let webhooks = self.webhook_url();
                let arguments = ["textbook-worker", "--url", &webhooks, "--secret", SECRET, "--database", url.as_str()];
                again(async || itself.start(&url, &data, "textbook", &arguments, &[]).await).await?
            }
        };
        self.workers.lock().await.push(running);
        Ok(())
    }

    /// Takes the oldest worker out.
    pub async fn take_worker(&self) -> Option<Running> {
        let mut workers = self.workers.lock().await;
        (!workers.is_empty()).then(|| workers.remove(0))
    }

    /// Returns a taken worker that is still running.
    pub async fn return_worker(&self, worker: Running) {
        self.workers.lock().await.push(worker);
    }

    /// Starts the receiver where none runs.
    pub async fn start_receiver(&self) -> anyhow::Result<()> {
        let build = self.directory().join("build.sh");
        if !build.exists() {
            std::fs::write(&build, build_script(&self.results, self.directory()))?;
        }
        let exec = format!("sh {}", build.display());
        let mut arguments = vec!["receive", "--listen", "127.0.0.1:0", "--jobs", "4", "--exec", exec.as_str()];
        let status_url = self.status_gate.as_ref().map(|gate| format!("http://{}/api/v3", gate.address()));
        let token_file = self.directory().join("token").display().to_string();
        if let Some(url) = &status_url {
            arguments.extend(["--status-url", url.as_str(), "--status-token-file", token_file.as_str()]);
        }
        let mut receiver = self.receiver.lock().await;
        let (url, data) = (self.receiver_url(), self.directory().join("receive"));
        let secret = [("SUREHOOK_SECRET", SECRET.into())];
        let running = again(async || self.launcher.start(&url, &data, "receive", &arguments, &secret).await).await?;
        self.gate.lead_to(&running.address);
        *receiver = Some(running);
        Ok(())
    }

    /// Takes the receiver out.
    pub async fn take_receiver(&self) -> Option<Running> {
        self.receiver.lock().await.take()
    }

    /// Names the processes that exited unexpectedly.
    pub async fn ended_by_themselves(&self) -> Vec<&'static str> {
        let mut ended = Vec::new();
        for (slot, name) in [(&self.server, "serve"), (&self.receiver, "receive")] {
            if slot.lock().await.as_mut().is_some_and(Running::has_ended) {
                ended.push(name);
            }
        }
        ended.extend(self.workers.lock().await.iter_mut().filter_map(|worker| worker.has_ended().then_some("worker")));
        ended
    }

    /// The address of the server at present.
    pub fn server_address(&self) -> String {
        self.address.lock().clone()
    }

    /// Stops everything. With `keep`, retains the directory and returns its path.
    pub async fn close(mut self, keep: bool) -> Option<PathBuf> {
        if let Some(server) = self.take_server().await {
            // The audit is complete, so the result does not matter.
            let _ = server.stop(Duration::from_secs(10)).await;
        }
        while let Some(worker) = self.take_worker().await {
            worker.kill().await;
        }
        if let Some(receiver) = self.take_receiver().await {
            receiver.kill().await;
        }
        self.proxy.close().await;
        self.directory.take().and_then(|directory| keep.then(|| directory.keep()))
    }
}

/// Retries a start, because the database may be down too.
async fn again(start: impl AsyncFn() -> anyhow::Result<Running>) -> anyhow::Result<Running> {
    let begun = tokio::time::Instant::now();
    loop {
        match start().await {
            Ok(running) => return Ok(running),
            Err(error) if begun.elapsed() > BACK_WITHIN => return Err(error),
            Err(_) => tokio::time::sleep(BETWEEN_STARTS).await,
        }
    }
}

fn install(repository: &Path, hook: &str, text: &str) -> anyhow::Result<()> {
    let hooks = repository.join("hooks");
    std::fs::create_dir_all(&hooks)?;
    let path = hooks.join(hook);
    std::fs::write(&path, text)?;
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755))?;
    Ok(())
}

/// A build checks that its commit exists, and appends one line.
fn build_script(results: &Path, directory: &Path) -> String {
    format!(
        "set -eu\nrepository={0}/data/repositories/$SUREHOOK_REPOSITORY.git\n\
         [ -d \"$repository\" ] || repository={0}/elsewhere/$SUREHOOK_REPOSITORY.git\nthere=yes\n\
         case $SUREHOOK_AFTER in *[!0]*) git --git-dir=\"$repository\" cat-file -e \"$SUREHOOK_AFTER\" || there=no ;; esac\n\
         echo \"$SUREHOOK_WEBHOOK_ID $there\" >> {1}\n",
        directory.display(),
        results.display()
    )
}
