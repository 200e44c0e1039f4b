//! Starts all Git processes, and controls their arguments, environment and termination.
//!
//! Options are constants. User input is passed only after `--` or as a configuration value. The environment is cleared
//! except for `PATH`, so that it neither leaks into hooks nor changes Git's behaviour.
#![expect(clippy::disallowed_methods, reason = "Git processes are started only here")]

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use command_fds::CommandFdExt as _;
use futures_util::future::BoxFuture;
use rustix::fs::{Access, access};
use rustix::process::Signal;
use surehook_core::model::alerts::problem::Cause;
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;
use tokio_util::sync::CancellationToken;

use super::process::{Dropped, GitProcess};
use super::spawn;
use crate::owner::{Owner, Relation};
use crate::sharing::acl::FileAccess;

const OUTPUT_BYTES_MAX: u64 = 1024 * 1024;
const ADVERTISEMENT_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The time between SIGTERM and SIGKILL.
const TERM_TIME_MAX: Duration = Duration::from_secs(3);
const OUTPUT_TIME_MAX: Duration = Duration::from_secs(60);

/// The Git executable and its environment.
#[derive(Clone, Debug)]
pub struct GitSettings {
    /// The program: a name to look for in `search_path`, or a path.
    pub program: PathBuf,
    /// `PATH` of git and its hooks.
    pub search_path: OsString,
    /// `HOME` of Git and its hooks: an empty or missing directory, so that no personal settings apply.
    pub home: PathBuf,
    /// The account that git runs as, if not ours; only root can do that.
    pub run_as: Option<Owner>,
}

impl Default for GitSettings {
    fn default() -> Self {
        Self {
            program: surehook_core::config::default_git_program(),
            search_path: surehook_core::config::git_search_path(),
            home: "/nonexistent".into(),
            run_as: None,
        }
    }
}

/// Starts git processes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Git {
    settings: Arc<GitSettings>,
}

/// Why a Git command failed.
#[derive(Debug, thiserror::Error)]
pub enum GitError {
    /// The process could not be started, or a pipe failed.
    #[error("cannot run git")]
    Run(#[source] io::Error),
    /// It ended with an error.
    #[error("git {command} failed ({status}): {stderr}")]
    Failed {
        /// The subcommand.
        command: &'static str,
        /// The exit status.
        status: ExitStatus,
        /// The start of its standard error.
        stderr: String,
    },
    /// It timed out and was killed.
    #[error("git {0} timed out")]
    Late(&'static str),
}

impl GitError {
    pub fn cause(&self) -> Cause {
        match self {
            Self::Run(error) => Cause::of_error(error),
            Self::Failed { stderr, .. } => crate::stderr::cause(stderr),
            Self::Late(_) => Cause::Timeout,
        }
    }
}

/// The two services of the Git protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Clone and fetch.
    UploadPack,
    /// Push.
    ReceivePack,
}

impl Service {
    /// The name used in URLs and content types.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::UploadPack => "git-upload-pack",
            Self::ReceivePack => "git-receive-pack",
        }
    }

    fn command(self) -> &'static str {
        self.as_str().trim_start_matches("git-")
    }
}

/// The phase of the protocol that a process serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// List refs and capabilities; reads nothing.
    Advertise,
    /// Respond to one request from standard input.
    Request,
}

/// A maintenance task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GitMaintenance {
    /// Packs loose refs.
    PackRefs,
    /// Loose objects and small packs become larger ones; each pack is then at least twice as large as the next.
    Repack,
    /// Packs all objects reachable from refs and reflogs. The others go into a cruft pack until they expire.
    RepackAll {
        /// Days to keep unreachable objects.
        unreachable_days: u16,
    },
    /// Deletes expired unreachable loose objects, including corrupt and partially written ones.
    Prune {
        /// Days to keep unreachable objects.
        unreachable_days: u16,
    },
}

/// The parameters of a service process.
#[derive(Debug)]
pub struct ServiceCall<'a> {
    pub repository: &'a Path,
    /// The checked `Git-Protocol` header.
    pub protocol: Option<&'a str>,
    pub pusher: Option<&'a str>,
    pub config: Vec<(&'static str, String)>,
    /// Inherited, so that they are held until the last descendant exits.
    pub locks: Vec<OwnedFd>,
}

impl Git {
    /// Uses the Git executable in `settings`.
    #[must_use]
    pub fn new(settings: GitSettings) -> Self {
        Self { settings: Arc::new(settings) }
    }

    /// Returns a copy that runs as `owner` if this process is root, so that new files belong to the owner.
    #[must_use]
    pub fn acting_as(&self, owner: Owner) -> Self {
        let run_as = (owner.relation() == Relation::Root).then_some(owner);
        Self { settings: Arc::new(GitSettings { run_as, ..(*self.settings).clone() }) }
    }

    /// Runs as the repository's owner if this process is root, so that even a killed server leaves no files of root's.
    /// An owner that cannot reach the repository has no use for them anyway.
    fn writing_to(&self, repository: &Path) -> Self {
        let can_write = |owner: &Owner| owner.act(|| Ok(access(repository, Access::WRITE_OK)?)).is_ok();
        let owner = Owner::of(repository).ok().filter(|owner| owner.relation() == Relation::Root).filter(can_write);
        owner.map_or_else(|| self.clone(), |owner| self.acting_as(owner))
    }

    /// The output of `git --version`.
    ///
    /// # Errors
    /// Git is missing or fails.
    pub async fn version(&self) -> Result<String, GitError> {
        let output = self.output("--version", &[], None).await?;
        Ok(String::from_utf8_lossy(&output).trim().to_owned())
    }

    /// Creates a bare repository without templates, with HEAD on `main`. It is not synced to disk.
    ///
    /// # Errors
    /// Git fails. The caller must remove any partial result.
    pub async fn init_bare(&self, path: &Path, object_format: &str) -> Result<(), GitError> {
        let format = format!("--object-format={object_format}");
        let arguments =
            ["--bare", "--quiet", "--template=", "--initial-branch=main", &format, "--"].map(OsStr::new).to_vec();
        self.output("init", &[&arguments[..], &[path.as_os_str()]].concat(), Some(path)).await.map(drop)
    }

    /// Reads a value from the repository's config file; `None` if it is not set.
    ///
    /// # Errors
    /// The file cannot be read.
    pub async fn config_value(&self, repository: &Path, key: &'static str) -> Result<Option<String>, GitError> {
        optional_value(self.config(repository, &["--get", key]).await)
    }

    /// Reads the effective value in a repository, following includes and ignoring personal settings.
    ///
    /// # Errors
    /// The repository is missing or its config cannot be read.
    pub async fn effective_value(&self, repository: &Path, key: &'static str) -> Result<Option<String>, GitError> {
        let mut command = self.command(Some(repository), &[]);
        command.env("GIT_DIR", repository).args(["config", "--get", key]).stdin(Stdio::null());
        optional_value(Self::finish("config", command).await)
    }

    /// Sets a value in the repository's config file. Idempotent.
    ///
    /// # Errors
    /// The file is missing, read-only or locked.
    pub async fn set_config_value(&self, repository: &Path, key: &'static str, value: &str) -> Result<(), GitError> {
        self.config(repository, &[key, value]).await.map(drop)
    }

    /// Adds a line that sets this value to a repository's own config; the last line of a key counts.
    ///
    /// # Errors
    /// As [`Self::set_config_value`].
    pub async fn add_config_value(&self, repository: &Path, key: &'static str, value: &str) -> Result<(), GitError> {
        self.config(repository, &["--add", key, value]).await.map(drop)
    }

    /// Removes the values of a key that match a regular expression from the repository's config file.
    ///
    /// # Errors
    /// As [`Self::set_config_value`].
    pub async fn remove_config_value(
        &self,
        repository: &Path,
        key: &'static str,
        pattern: &'static str,
    ) -> Result<(), GitError> {
        self.unset_all(repository, &[key, pattern]).await
    }

    /// Removes one key from a repository's own config, if it is there.
    ///
    /// # Errors
    /// As [`Self::set_config_value`].
    pub async fn unset_config_value(&self, repository: &Path, key: &'static str) -> Result<(), GitError> {
        self.unset_all(repository, &[key]).await
    }

    async fn unset_all(&self, repository: &Path, arguments: &[&str]) -> Result<(), GitError> {
        match self.config(repository, &[&["--unset-all"][..], arguments].concat()).await {
            Err(GitError::Failed { status, .. }) if status.code() == Some(5) => Ok(()),
            other => other.map(drop),
        }
    }

    /// Runs `git config` on the repository's own file.
    async fn config(&self, repository: &Path, arguments: &[&str]) -> Result<Vec<u8>, GitError> {
        let file = repository.join("config");
        let before = FileAccess::of(&file);
        let mut command = self.command(Some(repository), &[]);
        command.arg("config").arg(joined("--file=", &file)).args(arguments).stdin(Stdio::null());
        let output = Self::finish("config", command).await?;

        // Git replaces the file without its group and ACL, and those who cannot read the new one cannot push.
        let _ = before.and_then(|before| before.restore(repository, &file));
        Ok(output)
    }

    /// Starts a service. Dropping the handle kills a fetch, but not a push.
    pub fn serve(&self, service: Service, phase: Phase, call: ServiceCall<'_>) -> Result<GitProcess, GitError> {
        let git = if service == Service::ReceivePack { &self.writing_to(call.repository) } else { self };
        let mut command = git.command(Some(call.repository), &call.config);
        command.args([service.command(), "--stateless-rpc"]);
        if phase == Phase::Advertise {
            command.arg("--advertise-refs");
        }
        if service == Service::UploadPack {
            command.arg("--strict");
        }
        command.arg("--").arg(call.repository);
        if let Some(protocol) = call.protocol {
            command.env("GIT_PROTOCOL", protocol);
        }
        if service == Service::ReceivePack {
            // git writes this into the reflog, and would otherwise ask the machine for a name.
            let pusher = call.pusher.unwrap_or("surehook").replace(|char: char| char.is_control(), " ");
            command.env("GIT_COMMITTER_NAME", &pusher).env("GIT_COMMITTER_EMAIL", "surehook@localhost");
            command.env("REMOTE_USER", &pusher);
        }
        // Changing the account, or resolving the program relative to another directory, needs a fork.
        let is_plain = git.run_as().is_none() && Path::new(command.as_std().get_program()).is_absolute();
        if (service, phase) == (Service::ReceivePack, Phase::Request) && is_plain && *spawn::IS_SUPPORTED {
            let arg0 = self.settings.program.as_os_str();
            return GitProcess::start_holding(&command, arg0, call.locks).map_err(GitError::Run);
        }
        command.stdin(if phase == Phase::Request { Stdio::piped() } else { Stdio::null() });
        if !call.locks.is_empty() {
            command.preserved_fds(call.locks);
        }
        let dropping =
            if service == Service::UploadPack || phase == Phase::Advertise { Dropped::Kill } else { Dropped::Leave };
        GitProcess::start(command, dropping).map_err(GitError::Run)
    }

    /// The refs and capabilities that a push starts with.
    pub(super) async fn advertise_for_push(&self, repository: &Path) -> Result<Vec<u8>, GitError> {
        let mut command = self.writing_to(repository).command(Some(repository), &[]);
        command
            .args(["receive-pack", "--stateless-rpc", "--advertise-refs", "--"])
            .arg(repository)
            .stdin(Stdio::null());
        Self::finish_within("receive-pack", command, OUTPUT_TIME_MAX, ADVERTISEMENT_BYTES_MAX).await
    }

    /// The files in which this executable of Git looks for system and personal settings.
    pub(super) fn shared_config_files(&self, executable: &Path) -> Vec<PathBuf> {
        let executable = executable.canonicalize().unwrap_or_default();
        let home = &self.settings.home;
        let prefix = executable.ancestors().nth(2).unwrap_or(Path::new("/"));
        vec![
            "/etc/gitconfig".into(),
            prefix.join("etc/gitconfig"),
            home.join(".gitconfig"),
            home.join(".config/git/config"),
        ]
    }

    /// Runs a maintenance task. Returns false if `asked` was cancelled first, which may leave a temporary file.
    ///
    /// # Errors
    /// Git failed. The repository remains usable, and the task can be retried.
    pub async fn keep_up(
        &self,
        repository: &Path,
        task: GitMaintenance,
        interrupt: &CancellationToken,
    ) -> Result<bool, GitError> {
        // Maintenance is not urgent, so it uses one thread.
        let mut command = self.writing_to(repository).command(Some(repository), &[("pack.threads", "1".into())]);
        command.arg(joined("--git-dir=", repository)).stdin(Stdio::null());
        let name = match task {
            GitMaintenance::PackRefs => {
                command.args(["pack-refs", "--all"]);
                "pack-refs"
            }
            GitMaintenance::Repack => {
                command.args(["repack", "-d", "-l", "-q", "--geometric=2"]);
                "repack"
            }
            GitMaintenance::Prune { unreachable_days } => {
                command.arg("prune").arg(format!("--expire={unreachable_days}.days.ago"));
                "prune"
            }
            GitMaintenance::RepackAll { unreachable_days } => {
                command.args(["repack", "-d", "-l", "-q", "--cruft"]);
                command.arg(format!("--cruft-expiration={unreachable_days}.days.ago"));
                "repack"
            }
        };
        let mut process = GitProcess::start(command, Dropped::Kill).map_err(GitError::Run)?;
        let group = process.group();
        let mut stderr = process.stderr.take().expect("piped at the start");
        let status = tokio::select! {
            status = process.wait() => Some(status.map_err(GitError::Run)?),
            () = interrupt.cancelled() => None,
            never = stderr.drain() => match never {},
        };
        let Some(status) = status else {
            // On SIGTERM, Git removes its temporary files.
            group.signal(Signal::TERM);
            if tokio::time::timeout(TERM_TIME_MAX, process.wait()).await.is_err() {
                group.signal(Signal::KILL);
                process.wait().await.map_err(GitError::Run)?;
            }
            return Ok(false);
        };
        stderr.settle().await;
        if status.success() { Ok(true) } else { Err(GitError::Failed { command: name, status, stderr: stderr.text() }) }
    }

    /// Runs a short command to its end.
    async fn output(
        &self,
        name: &'static str,
        arguments: &[&OsStr],
        repository: Option<&Path>,
    ) -> Result<Vec<u8>, GitError> {
        let mut command = self.command(repository, &[]);
        command.arg(name).args(arguments).stdin(Stdio::null());
        Self::finish(name, command).await
    }

    /// Boxed, because this large future would otherwise be part of every future that runs git.
    fn finish(name: &'static str, command: Command) -> BoxFuture<'static, Result<Vec<u8>, GitError>> {
        Box::pin(Self::finish_within(name, command, OUTPUT_TIME_MAX, OUTPUT_BYTES_MAX))
    }

    /// Runs a command and returns its whole output. Reaching a limit is an error, and kills the process group.
    pub(super) async fn finish_within(
        name: &'static str,
        command: Command,
        timeout: Duration,
        bytes_max: u64,
    ) -> Result<Vec<u8>, GitError> {
        let mut process = GitProcess::start(command, Dropped::Kill).map_err(GitError::Run)?;
        let mut output = Vec::new();
        let mut stdout = process.stdout.take().expect("piped at the start").take(bytes_max);
        let mut stderr = process.stderr.take().expect("piped at the start");
        let run = async {
            stdout.read_to_end(&mut output).await?;
            if stdout.limit() == 0 {
                return Err(io::Error::other(format!("the output of git {name} exceeds {bytes_max} bytes")));
            }
            process.wait().await
        };
        let run = async {
            let status = tokio::select! {
                status = run => status,
                never = stderr.drain() => match never {},
            };
            stderr.settle().await;
            status
        };
        let status =
            tokio::time::timeout(timeout, run).await.map_err(|_| GitError::Late(name))?.map_err(GitError::Run)?;
        if status.success() {
            Ok(output)
        } else {
            Err(GitError::Failed { command: name, status, stderr: stderr.text() })
        }
    }

    /// Searches `PATH` here, because the standard library would do it after a full fork instead of using `posix_spawn`.
    pub(super) fn executable(&self) -> PathBuf {
        let GitSettings { program, search_path, run_as, .. } = &*self.settings;
        // Another account may not be able to run what this one can.
        if run_as.is_some() || program.components().count() > 1 {
            return program.clone();
        }
        let mut candidates =
            std::env::split_paths(search_path).map(|directory| Path::new("/").join(directory).join(program));
        candidates
            .find(|path| path.is_file() && access(path, Access::EXEC_OK).is_ok())
            .unwrap_or_else(|| program.clone())
    }

    pub(super) fn run_as(&self) -> Option<Owner> {
        self.settings.run_as
    }

    pub(super) fn command(&self, repository: Option<&Path>, config: &[(&'static str, String)]) -> Command {
        let mut command = Command::new(self.executable());
        command.arg0(&self.settings.program);
        if let Some(owner) = self.settings.run_as {
            command.uid(owner.user).gid(owner.group);
        }
        command
            .env_clear()
            .env("PATH", &self.settings.search_path)
            .env("HOME", &self.settings.home)
            .env("LC_ALL", "C")
            .env("GIT_TERMINAL_PROMPT", "0")
            .env("GIT_DEFAULT_REF_FORMAT", "files")
            .current_dir("/");
        let safe = repository.map(|path| ("safe.directory", path.as_os_str().to_owned()));
        let given = config.iter().map(|(key, value)| (*key, OsString::from(value)));
        let mut count = 0;
        for (key, value) in safe.into_iter().chain(given) {
            command.env(format!("GIT_CONFIG_KEY_{count}"), key).env(format!("GIT_CONFIG_VALUE_{count}"), value);
            count += 1;
        }
        command.env("GIT_CONFIG_COUNT", count.to_string()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}

fn joined(flag: &str, path: &Path) -> OsString {
    let mut argument = OsString::from(flag);
    argument.push(path);
    argument
}

/// The output of `git config --get`, which exits with 1 if the key is not set.
fn optional_value(output: Result<Vec<u8>, GitError>) -> Result<Option<String>, GitError> {
    match output {
        Ok(value) => Ok(Some(String::from_utf8_lossy(&value).trim_end_matches('\n').to_owned())),
        Err(GitError::Failed { status, .. }) if status.code() == Some(1) => Ok(None),
        Err(error) => Err(error),
    }
}
