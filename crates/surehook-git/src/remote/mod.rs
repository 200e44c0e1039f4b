//! Lists the refs of a remote, downloads its objects, and updates the refs of a mirror.
//!
//! A download never changes a ref. One that fails, or outlives a killed server, leaves only unreferenced objects.

mod access;
mod failure;
mod listing;
mod relay;

use std::collections::BTreeSet;
use std::fs::File;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use command_fds::CommandFdExt as _;
use gix::ObjectId;
use gix::bstr::ByteSlice as _;
use secrecy::SecretString;
use surehook_core::model::forges::remote::{PollError, RemoteSettings};
use tokio::process::Command;

use self::access::{Access, memory_file};
pub use self::listing::{Listing, RefValues, is_mirrored};
use super::command::{Git, GitError};

/// Identifies the reflog lines that a poll wrote.
pub const FETCHER_EMAIL: &str = "surehook@localhost";
const LIST_TIMEOUT: Duration = Duration::from_secs(45);
const FETCH_TIMEOUT: Duration = Duration::from_secs(3600);
const OUTPUT_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// The part of a packet trace that is searched for `HEAD`, which a server sends first.
const HEAD_TRACE_BYTES_MAX: u64 = 64 * 1024;
/// Git writes a trace to memory, so it is stopped once that has reached [`OUTPUT_BYTES_MAX`].
const TRACE_CHECK_EVERY: Duration = Duration::from_millis(50);
/// Over HTTP, a command requests the server's capabilities and then its result.
const REQUESTS_PER_COMMAND: u32 = 2;
const FETCH: [&str; 6] =
    ["fetch", "--quiet", "--no-tags", "--no-write-fetch-head", "--no-auto-gc", "--no-recurse-submodules"];
/// Makes the server list `HEAD`, and matches no ref.
const HEAD_REFSPEC: &str = "HEAD*/none:refs/none/*";
const MIRROR_REFSPECS: [&str; 3] = [HEAD_REFSPEC, "refs/heads/*:refs/none/heads/*", "refs/tags/*:refs/none/tags/*"];

/// A remote whose address has been checked.
pub struct Upstream<'a> {
    git: &'a Git,
    access: Access<'a>,
    requests: AtomicU32,
}

impl<'a> Upstream<'a> {
    /// Applies the private-address rule. Later calls connect only to the addresses that passed it.
    pub async fn resolve(
        git: &'a Git,
        settings: &'a RemoteSettings,
        credential: Option<&'a SecretString>,
    ) -> Result<Self, PollError> {
        Ok(Self { git, access: Access::resolve(settings, credential).await?, requests: AtomicU32::new(0) })
    }

    /// About how many HTTP requests its commands have made.
    pub fn requests(&self) -> u32 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Lists branches and tags. The server omits all other refs, such as those of pull requests.
    pub async fn list_refs(&self) -> Result<RefValues, PollError> {
        Ok(self.ls_remote(&["--heads", "--tags"], &[]).await?.refs)
    }

    /// Lists branches, tags and the default branch, and downloads their objects, with one command instead of three.
    ///
    /// Returns `None` if the separate commands are needed, for example because the download has failed or has taken
    /// longer than a listing may. An error is one that a listing would have met too.
    pub async fn list_and_download(&self, mirror: &Path) -> Result<Option<Listing>, PollError> {
        let trace = memory_file(b"").map_err(PollError::local)?;
        let fetched = self.trace_fetch(mirror, &MIRROR_REFSPECS, &trace).await;
        let trace = read_start(&trace, OUTPUT_BYTES_MAX)?;
        let listing = Listing::from_trace(&trace);
        // The request for the pack.
        self.requests.fetch_add(u32::from(trace.contains_str("> want")), Ordering::Relaxed);
        match fetched {
            // A server that accepts names in place of object ids sends their newest values, and not the listed ones.
            Ok(()) if trace.contains_str("> want-ref ") => Ok(None),
            Ok(()) => Ok(listing),
            // A trace is longer than a listing, which may still be within its limit.
            Err(_) if trace.len() as u64 == OUTPUT_BYTES_MAX => Ok(None),
            Err(error) if error.is_rate_limited || listing.is_none() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// The full name of the default branch, if it exists.
    ///
    /// `ls-remote` would request every ref for this, including those of pull requests, so it is only the fallback.
    pub async fn head(&self, mirror: &Path) -> Result<Option<Vec<u8>>, PollError> {
        match self.trace_head(mirror).await {
            Ok(Some(target)) => Ok(Some(target)),
            Err(error) if error.is_rate_limited => Err(error),
            Ok(None) | Err(_) => Ok(self.ls_remote(&["--symref"], &["HEAD"]).await?.head),
        }
    }

    async fn trace_head(&self, mirror: &Path) -> Result<Option<Vec<u8>>, PollError> {
        let trace = memory_file(b"").map_err(PollError::local)?;
        self.trace_fetch(mirror, &[HEAD_REFSPEC], &trace).await?;
        Ok(listing::traced_head(&read_start(&trace, HEAD_TRACE_BYTES_MAX)?))
    }

    /// Runs a fetch that changes no ref. Git shows the server's refs only in its packet trace, which goes to `trace`.
    async fn trace_fetch(&self, mirror: &Path, refspecs: &[&str], trace: &File) -> Result<(), PollError> {
        std::os::unix::fs::fchown(trace, self.git.run_as().map(|owner| owner.user), None).map_err(PollError::local)?;
        let inherited = OwnedFd::from(trace.try_clone().map_err(PollError::local)?);
        let mut command = self.access.command(self.git, Some(mirror)).map_err(PollError::local)?;
        command.env("GIT_DIR", mirror).env("GIT_TRACE_BARE", "1");
        command.env("GIT_TRACE_PACKET", format!("/proc/self/fd/{}", inherited.as_raw_fd()));
        command.args(FETCH).args(["--dry-run", "--update-shallow", "--", self.access.url()]).args(refspecs);
        command.stdin(Stdio::null()).preserved_fds(vec![inherited]);
        let overflow = async {
            while trace.metadata().is_ok_and(|file| file.len() < OUTPUT_BYTES_MAX) {
                tokio::time::sleep(TRACE_CHECK_EVERY).await;
            }
        };
        tokio::select! {
            fetched = self.run("fetch", command, LIST_TIMEOUT) => fetched.map(drop),
            () = overflow => Err(PollError::unreachable("the remote's list of refs is too long")),
        }
    }

    /// Downloads everything that is reachable from the values of `refs`. Git verifies that nothing is missing.
    pub async fn download(&self, mirror: &Path, refs: &RefValues) -> Result<(), PollError> {
        if refs.is_empty() {
            return Ok(());
        }
        let ids: BTreeSet<String> = refs.values().map(ObjectId::to_string).collect();
        let input = memory_file(Vec::from_iter(ids).join("\n").as_bytes()).map_err(PollError::local)?;
        let mut command = self.access.command(self.git, Some(mirror)).map_err(PollError::local)?;
        command.env("GIT_DIR", mirror).stdin(input);
        command.args(FETCH).args(["--stdin", "--update-shallow", "--", self.access.url()]);
        // The negotiation usually takes one more.
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.run("fetch", command, FETCH_TIMEOUT).await.map(drop)
    }

    async fn ls_remote(&self, options: &[&str], patterns: &[&str]) -> Result<Listing, PollError> {
        let mut command = self.access.command(self.git, None).map_err(PollError::local)?;
        command.arg("ls-remote").args(options).args(["--", self.access.url()]).args(patterns).stdin(Stdio::null());
        let output = self.run("ls-remote", command, LIST_TIMEOUT).await?;
        Listing::parse(&output).ok_or_else(|| PollError::unreachable("the remote's list of refs is malformed"))
    }

    async fn run(&self, name: &'static str, command: Command, timeout: Duration) -> Result<Vec<u8>, PollError> {
        self.requests.fetch_add(REQUESTS_PER_COMMAND, Ordering::Relaxed);
        let finished = tokio::select! {
            finished = Git::finish_within(name, command, timeout, OUTPUT_BYTES_MAX) => finished,
            Err(error) = self.access.serve_relay() => return Err(error),
        };
        finished.map_err(|error| match error {
            GitError::Failed { stderr, .. } if !stderr.is_empty() => failure::explain(&self.access.redact(stderr)),
            error => PollError::unreachable(surehook_runtime::error::error_chain(&error)).because(error.cause()),
        })
    }
}

/// Reads at most `bytes_max` of a file in memory.
fn read_start(file: &File, bytes_max: u64) -> Result<Vec<u8>, PollError> {
    let length = file.metadata().map_err(PollError::local)?.len().min(bytes_max);
    let mut start = vec![0; usize::try_from(length).map_err(PollError::local)?];
    file.read_exact_at(&mut start, 0).map_err(PollError::local)?;
    Ok(start)
}

/// Sets refs in one transaction; a null id deletes. Git inherits `lock`, so it stays held if this process is killed.
pub async fn update_refs(git: &Git, mirror: &Path, refs: &RefValues, lock: &OwnedFd) -> Result<(), GitError> {
    if refs.is_empty() {
        return Ok(());
    }
    let mut input = Vec::new();
    for (name, id) in refs {
        input.extend([b"update ", name.as_slice(), format!("\0{id}\0\0").as_bytes()].concat());
    }
    let mut command = git.command(Some(mirror), &[]);
    command.env("GIT_DIR", mirror).env("GIT_COMMITTER_NAME", "surehook").env("GIT_COMMITTER_EMAIL", FETCHER_EMAIL);
    command.args(["update-ref", "-m", "fetch", "-z", "--stdin"]).stdin(memory_file(&input).map_err(GitError::Run)?);
    command.preserved_fds(vec![lock.try_clone().map_err(GitError::Run)?]);
    Git::finish_within("update-ref", command, FETCH_TIMEOUT, OUTPUT_BYTES_MAX).await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use surehook_core::model::forges::remote::RemoteUrl;

    use super::*;
    use crate::command::GitSettings;

    /// A script for `git upload-pack` that lists more refs than a trace may hold, and never ends the list.
    fn oversized_listing_script() -> String {
        const PACKET_BYTES: u64 = 0x1000;
        let start = format!("{PACKET_BYTES:04x}{} refs/pull/", "1".repeat(40));
        // The newline that `yes` appends is the packet's last byte.
        let width = usize::try_from(PACKET_BYTES).unwrap() - 1;
        let packets = OUTPUT_BYTES_MAX / PACKET_BYTES + 100;
        format!("yes '{start:x<width$}' | head -n {packets}\nread -r request\n")
    }

    #[tokio::test]
    async fn a_trace_at_its_size_limit_stops_the_fetch_and_requires_a_separate_listing() {
        let directory = tempfile::tempdir().unwrap();
        let script = directory.path().join("upload-pack.sh");
        fs::write(&script, oversized_listing_script()).unwrap();
        let url = format!("file://{}", script.display());
        let git = Git::new(GitSettings::default());
        let mirror = directory.path().join("mirror.git");
        git.init_bare(&mirror, "sha1").await.unwrap();
        // Git passes the URL's path to this program, so `sh` runs the script.
        let config = format!("[core]\nbare = true\n[remote \"{url}\"]\nuploadpack = sh\n");
        fs::write(mirror.join("config"), config).unwrap();
        let settings = RemoteSettings {
            url: RemoteUrl::parse(&url).unwrap(),
            username: None,
            known_hosts: None,
            ca_certificates: None,
            allow_private: false,
            interval_s: 60,
            paused: false,
        };
        let upstream = Upstream::resolve(&git, &settings, None).await.unwrap();

        // Without the size limit, only the listing's timeout would stop the fetch.
        let fetch = tokio::time::timeout(LIST_TIMEOUT / 2, upstream.list_and_download(&mirror));
        let listing = fetch.await.expect("the fetch continues past the size limit").unwrap();
        assert!(listing.is_none());
    }
}
