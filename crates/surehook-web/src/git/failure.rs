//! Recognizes and reports the pushes that fail because of the server, as opposed to the client or a hook.

use gix::bstr::ByteSlice as _;
use surehook_core::model::alerts::problem::{Cause as Code, Kind, LocalProblems, Member, Problem};
use surehook_git::backend::RepositoryOnDisk;
use surehook_git::push_response::Ending;

/// Git prints the cause of a failure last.
const MESSAGE_BYTES_MAX: usize = 8 * 1024;

/// Parts of Git's error messages, with the cause that each indicates.
const CAUSES: [(&str, Cause); 19] = [
    ("No space left on device", DISK_FULL),
    ("Out of diskspace", DISK_FULL),
    ("Disk quota exceeded", Cause::Server(Code::NoSpace, "the disk quota is exceeded")),
    ("Read-only file system", Cause::Server(Code::ReadOnly, "the file system is read-only")),
    ("Input/output error", Cause::Server(Code::InputOutput, "the disk reports errors")),
    ("Too many open files", Cause::Server(Code::NoFileDescriptors, "git has no file descriptors left")),
    ("Cannot allocate memory", NO_MEMORY),
    ("Out of memory", NO_MEMORY),
    ("cannot fork", EXHAUSTED),
    ("File too large", EXHAUSTED),
    ("died of signal", KILLED),
    ("Permission denied", NO_PERMISSION),
    ("insufficient permission", NO_PERMISSION),
    (
        "unable to create directory",
        Cause::Repository(Code::Unspecified, "git cannot create a directory in the repository"),
    ),
    ("is corrupt", CORRUPT),
    ("reference broken", CORRUPT),
    ("bad object refs/", CORRUPT),
    ("unable to write", NOT_WRITTEN),
    ("unable to append", NOT_WRITTEN),
];
const DISK_FULL: Cause = Cause::Server(Code::NoSpace, "the disk is full");
const NO_MEMORY: Cause = Cause::Server(Code::NoMemory, "git is out of memory");
const EXHAUSTED: Cause = Cause::Server(Code::Unspecified, "git has reached a limit on memory, processes or files");
const KILLED: Cause = Cause::Server(Code::Stopped, "git was killed, possibly for lack of memory");
const NO_PERMISSION: Cause =
    Cause::Repository(Code::PermissionDenied, "git has no permission to write to the repository");
const NOT_WRITTEN: Cause = Cause::Repository(Code::Unspecified, "git cannot write to the repository");
const CORRUPT: Cause = Cause::Repository(Code::Corrupt, "the repository is corrupt");

/// Why a push failed, as a code and in words that can be sent to a third party.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause<'a> {
    /// It affects all repositories, so any successful push shows that it has ended.
    Server(Code, &'a str),
    Repository(Code, &'a str),
}

/// Logs failed pushes, and reports `pushes_failing` until one succeeds. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct PushFailures(pub LocalProblems);

impl PushFailures {
    /// `error` is only logged.
    pub fn report(&self, repository: &RepositoryOnDisk, cause: Cause<'_>, error: &str) {
        let name = repository.name.as_str();
        match cause {
            Cause::Server(code, cause) => self.report_server(name, code, cause, error),
            Cause::Repository(code, cause) => {
                tracing::error!(repository = name, cause, error, "a push failed because of the server");
                let details = format!("the latest push to {name} failed: {cause}");
                let problem = Problem::new(Kind::PushesFailing, repository.id, name, details).with_cause(code);
                self.0.report(problem.with_members([Member::new(repository.id, name)]));
            }
        }
    }

    /// The repository may not exist, and the client may not be authenticated, so the name is only logged.
    pub fn report_server(&self, repository: &str, code: Code, cause: &str, error: &str) {
        tracing::error!(repository, cause, error, "a push failed because of the server");
        let node = surehook_core::config::node_name();
        self.0.report(
            Problem::new(Kind::PushesFailing, &node, "", format!("pushes to {node} fail: {cause}")).with_cause(code),
        );
    }

    pub(super) fn record_success(&self, repository: &RepositoryOnDisk) {
        self.0.clear(Kind::PushesFailing, &repository.id.to_string());
        self.0.clear(Kind::PushesFailing, &surehook_core::config::node_name());
    }
}

/// The end of the messages that Git and its hooks sent to the client.
#[derive(Default)]
pub(super) struct Messages(Vec<u8>);

impl Messages {
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        self.0.drain(..self.0.len().saturating_sub(MESSAGE_BYTES_MAX));
    }

    /// The cause and Git's words, if the server is at fault. `was_killed` says that a signal ended Git.
    pub(super) fn server_failure(&self, ending: &Ending, was_killed: bool) -> Option<(Cause<'static>, String)> {
        let lines = self.0.lines().filter_map(|line| Some(&line[line.find("error: ").or(line.find("fatal: "))?..]));
        let errors = lines.map(String::from_utf8_lossy).collect::<Vec<_>>().join("; ");
        let known = CAUSES.iter().find(|(words, _)| errors.contains(words)).map(|(_, cause)| *cause);
        let cause = match ending {
            Ending::Broken => known.or(was_killed.then_some(KILLED)),
            Ending::Whole(report) if report.contains_str("unable to create temporary object directory") => {
                known.or(Some(Cause::Repository(Code::Unspecified, "git cannot create a directory in the repository")))
            }
            Ending::Whole(report) => {
                let mut rejections = report.lines().filter(|line| line.contains_str("ng refs/")).peekable();
                if rejections.peek().is_none() {
                    None
                } else if rejections.all(|line| line.ends_with(b"declined") || line.ends_with(b"atomic push failure")) {
                    // A hook can print anything.
                    let cannot_run = ["cannot exec 'hooks/", "cannot run hooks/"];
                    let is_broken = cannot_run.iter().any(|words| errors.contains(words));
                    is_broken.then_some(Cause::Repository(Code::Unspecified, "git cannot run a hook of the repository"))
                } else {
                    known
                }
            }
        };
        Some((cause?, errors))
    }
}
