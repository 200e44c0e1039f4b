//! Starts and controls child processes. Dropping a handle kills its process.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::clock::now_ns;
use crate::contender::{self, Setup};
use crate::sink::{self, Arrival, Mode};

/// A process that writes one response line per command line.
struct Process {
    name: String,
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(name: &str, mut command: Command) -> Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        let input = child.stdin.take().context("no input")?;
        let output = BufReader::new(child.stdout.take().context("no output")?).lines();
        Ok(Self { name: name.into(), child, input, output })
    }

    async fn line(&mut self) -> Result<String> {
        self.output.next_line().await?.with_context(|| format!("{} exited; see its output above", self.name))
    }

    async fn request<A: DeserializeOwned>(&mut self, command: &impl Serialize) -> Result<A> {
        let mut line = serde_json::to_string(command)?;
        line.push('\n');
        self.input
            .write_all(line.as_bytes())
            .await
            .with_context(|| format!("cannot send a command to {}", self.name))?;
        let response = self.line().await?;
        serde_json::from_str(&response).with_context(|| format!("invalid response from {}: {response}", self.name))
    }

    fn id(&self) -> u32 {
        self.child.id().unwrap_or(0)
    }
}

/// The receiver.
pub(crate) struct Sink {
    process: Process,
    directory: tempfile::TempDir,
    /// The port of all endpoints.
    pub(crate) port: u16,
    pub(crate) endpoints: u16,
}

impl Sink {
    pub(crate) async fn start(endpoints: u16) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["sink", &endpoints.to_string()]);
        let mut process = Process::start("the receiver", command)?;
        let port = process.line().await?.parse()?;
        Ok(Self { process, directory: tempfile::tempdir()?, port, endpoints })
    }

    pub(crate) async fn request(&mut self, command: &sink::Command) -> Result<sink::Response> {
        self.process.request(command).await
    }

    pub(crate) async fn mode(&mut self, endpoint: u16, mode: Mode) -> Result<()> {
        self.request(&sink::Command::Mode(endpoint, mode)).await.map(drop)
    }

    pub(crate) async fn mode_of_all(&mut self, mode: Mode) -> Result<()> {
        for endpoint in 0..self.endpoints {
            self.mode(endpoint, mode).await?;
        }
        Ok(())
    }

    pub(crate) async fn reset(&mut self) -> Result<()> {
        self.request(&sink::Command::Reset).await.map(drop)
    }

    /// Waits until this many distinct ids are accepted, or for the timeout. Returns the number accepted.
    pub(crate) async fn wait(&mut self, accepted: u32, timeout: Duration) -> Result<u32> {
        let end_ns = now_ns() + u64::try_from(timeout.as_nanos())?;
        loop {
            let response = self.request(&sink::Command::Stats).await?;
            if response.accepted >= accepted || now_ns() > end_ns {
                return Ok(response.accepted);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// The requests since the last reset, in order of arrival.
    pub(crate) async fn arrivals(&mut self) -> Result<Vec<Arrival>> {
        let path = self.directory.path().join("arrivals");
        self.request(&sink::Command::Dump(path.to_str().context("the temporary path is not UTF-8")?.into())).await?;
        Ok(Arrival::read_all(&std::fs::read(path)?))
    }
}

/// A contender's process.
pub(crate) struct Contender {
    process: Process,
}

impl Contender {
    pub(crate) fn start(name: &str, setup: &Setup, river: Option<&Path>) -> Result<Self> {
        let mut command = match river {
            Some(program) if is_river(name) => {
                let mut command = Command::new(program);
                command.args((name == "river-batched").then_some("--batched"));
                command
            }
            _ => {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(["contender", name]);
                command
            }
        };
        command.arg("--socket").arg(&setup.socket).arg("--database").arg(&setup.database);
        command.arg("--port").arg(setup.port.to_string()).arg("--endpoints").arg(setup.endpoints.to_string());
        command.arg("--timeout-ms").arg(setup.timeout_ms.to_string());
        Ok(Self { process: Process::start(name, command)? })
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Runs a command to completion.
    pub(crate) async fn send(&mut self, command: &contender::Command) -> Result<contender::Response> {
        let response: contender::Response = self.process.request(command).await?;
        match &response.error {
            Some(error) => bail!("{}: {error}", self.process.name),
            None => Ok(response),
        }
    }

    /// Sends SIGKILL and waits for the exit.
    pub(crate) async fn kill(mut self) -> Result<()> {
        Ok(self.process.child.kill().await?)
    }
}

pub(crate) fn is_river(name: &str) -> bool {
    name.starts_with("river")
}

/// Builds the River contender next to this executable.
pub(crate) async fn build_river() -> Result<PathBuf> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("river");
    let program = std::env::current_exe()?.with_file_name("peers-river");
    let build =
        Command::new("go").args(["build", "-buildvcs=false", "-o"]).arg(&program).current_dir(source).status().await;
    let status = build.context("cannot run go; install Go, or exclude River with --only")?;
    ensure!(status.success(), "cannot build the River contender; see the output of go above");
    Ok(program)
}
