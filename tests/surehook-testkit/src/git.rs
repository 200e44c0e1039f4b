//! An isolated git client, with a temporary home, a cleared environment, a fixed identity and no prompts.
#![expect(clippy::disallowed_methods, reason = "it starts git")]

use std::{
    ffi::{OsStr, OsString},
    path::{Path, PathBuf},
    process::{Output, Stdio},
};

use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

const SETTINGS: &str = "\
[user]
	name = Ada Example
	email = ada@example.org
[init]
	defaultBranch = main
	defaultObjectFormat = sha1
	defaultRefFormat = files
[safe]
	bareRepository = all
[advice]
	detachedHead = false
[gc]
	auto = 0
[maintenance]
	auto = false
";

/// A home for git clients. Removed when dropped.
#[derive(Debug)]
pub struct Sandbox {
    directory: tempfile::TempDir,
    environment: Vec<(OsString, OsString)>,
}

impl Default for Sandbox {
    fn default() -> Self {
        Self::new()
    }
}

impl Sandbox {
    /// A fresh, empty home.
    pub fn new() -> Self {
        Self::inside(tempfile::Builder::new().prefix("surehook-git-").tempdir().expect("a temporary folder"))
    }

    /// Like [`Self::new`], in a [`crate::memory_directory`].
    pub fn in_memory() -> Self {
        Self::inside(crate::memory_directory())
    }

    fn inside(directory: tempfile::TempDir) -> Self {
        std::fs::write(directory.path().join(".gitconfig"), SETTINGS).expect("git's settings");
        Self { directory, environment: Vec::new() }
    }

    /// Sets an environment variable for every git process of this sandbox.
    #[must_use]
    pub fn with_env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// The sandbox's directory.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// A new repository with a work tree, in the directory `name`, on the branch `main`.
    pub async fn init(&self, name: &str) -> Checkout<'_> {
        self.ok(["init", "--quiet", "--", name]).await;
        self.at(self.path().join(name))
    }

    /// A new bare repository in the directory `name`.
    pub async fn init_bare(&self, name: &str) -> Checkout<'_> {
        self.ok(["init", "--quiet", "--bare", "--", name]).await;
        self.at(self.path().join(name))
    }

    /// A clone of `url` in the directory `name`.
    pub async fn clone(&self, url: &str, name: &str) -> Checkout<'_> {
        self.ok(["clone", "--quiet", "--", url, name]).await;
        self.at(self.path().join(name))
    }

    /// Opens an existing repository.
    pub fn at(&self, directory: impl Into<PathBuf>) -> Checkout<'_> {
        Checkout { sandbox: self, directory: directory.into() }
    }

    /// Runs git in the sandbox's directory.
    pub async fn run(&self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Output {
        self.at(self.path()).run(arguments).await
    }

    /// Runs git in the sandbox and returns its output without the final newline. Panics if git fails.
    pub async fn ok(&self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> String {
        self.at(self.path()).ok(arguments).await
    }
}

/// A repository in which to run the git of a [`Sandbox`].
#[derive(Clone, Debug)]
pub struct Checkout<'a> {
    sandbox: &'a Sandbox,
    directory: PathBuf,
}

impl Checkout<'_> {
    /// The directory.
    pub fn path(&self) -> &Path {
        &self.directory
    }

    /// Builds a git command without starting it. The process is killed when dropped.
    pub fn command(&self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
        // With a bare name and a new PATH, the standard library would fork the whole test process.
        let mut command = Command::new(crate::prerequisite::locate("git").expect("git is on PATH"));
        command
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into()))
            .env("HOME", self.sandbox.path())
            .env("LC_ALL", "C")
            .env("GIT_CONFIG_NOSYSTEM", "1")
            .env("GIT_CONFIG_GLOBAL", self.sandbox.path().join(".gitconfig"))
            .env("GIT_TERMINAL_PROMPT", "0")
            .envs(self.sandbox.environment.iter().map(|(name, value)| (name, value)))
            .args(arguments)
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        command
    }

    /// Runs git and returns its status and output.
    pub async fn run(&self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Output {
        self.command(arguments).output().await.expect("git starts")
    }

    /// Runs git and returns its output without the final newline. Panics with git's errors if it fails.
    pub async fn ok(&self, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> String {
        let arguments: Vec<OsString> = arguments.into_iter().map(|argument| argument.as_ref().to_owned()).collect();
        let output = self.run(&arguments).await;
        let messages = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success(),
            "git {arguments:?} in {}: {}\n{messages}",
            self.directory.display(),
            output.status
        );
        String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
    }

    /// Like [`Self::ok`], with this standard input.
    pub async fn feed(&self, arguments: &[&str], input: &[u8]) -> String {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("git starts");
        let mut stdin = child.stdin.take().expect("git's input");
        stdin.write_all(input).await.expect("git reads its input");
        drop(stdin);
        let output = child.wait_with_output().await.expect("git ends");
        assert!(output.status.success(), "git {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
    }

    /// Commits `text` as `file` and returns the commit's id.
    pub async fn commit(&self, file: &str, text: &str) -> String {
        let path = self.directory.join(file);
        if let Some(parent) = path.parent() {
            std::fs::create_dir_all(parent).expect("the file's folder");
        }
        std::fs::write(path, text).expect("the file is written");
        self.ok(["add", "--", file]).await;
        self.ok(["commit", "--quiet", "--allow-empty", "--message", &format!("Change {file}")]).await;
        self.ok(["rev-parse", "HEAD"]).await
    }
}
