//! Classifies Git's error output, which is the only place where Git states a cause. Pure.

use surehook_core::model::alerts::problem::Cause;

/// Lowercase phrases with which Git reports damaged objects.
const DAMAGE: [&str; 6] = ["corrupt", "bad object", "inflate:", "unresolved delta", "necessary objects", "is empty"];

/// Lowercase phrases of the system, curl and ssh. The first match wins.
const PHRASES: [(Cause, &[&str]); 12] = [
    (Cause::NoSpace, &["no space left", "quota exceeded"]),
    (Cause::ReadOnly, &["read-only file system"]),
    (Cause::PermissionDenied, &["permission denied"]),
    (Cause::InputOutput, &["input/output"]),
    (Cause::NoFileDescriptors, &["too many open files"]),
    (Cause::NoMemory, &["out of memory", "cannot allocate memory"]),
    (Cause::Locked, &["file exists"]),
    (Cause::Dns, &["could not resolve"]),
    (Cause::ConnectionRefused, &["connection refused"]),
    (Cause::Timeout, &["timed out", "operation too slow"]),
    (Cause::Unreachable, &["failed to connect", "no route to host", "network is unreachable"]),
    (Cause::ConnectionLost, &["connection reset", "connection closed", "empty reply", "hung up unexpectedly"]),
];

/// Whether `git upload-pack` failed because its input was not in Git's protocol.
pub fn is_protocol_error(stderr: &str) -> bool {
    stderr.contains("protocol error")
}

/// [`Cause::Corrupt`] means that the local repository is damaged. Git marks the errors of the other side with `remote:`.
pub(crate) fn cause(stderr: &str) -> Cause {
    let text = stderr.to_lowercase();
    let has_any = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    if !text.contains("remote:") && has_any(&DAMAGE) {
        return Cause::Corrupt;
    }
    if let Some(status) = text.split_once("returned error: ").and_then(|(_, rest)| rest.get(..3)?.parse().ok()) {
        return Cause::Http(status);
    }
    PHRASES.iter().find(|(_, phrases)| has_any(phrases)).map_or(Cause::Unspecified, |(cause, _)| *cause)
}
