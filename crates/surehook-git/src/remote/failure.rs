//! Classifies the error output of Git and ssh, whose exit status is the same for every failure. Pure.

use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::PollError;

use crate::stderr;

const DETAIL_CHARS_MAX: usize = 400;

/// Lowercase phrases of rate limiting, which some servers send with the status 403.
const RATE_LIMITS: [&str; 4] = ["error: 429", "http 429", "too many requests", "rate limit"];

const CREDENTIALS: &str = "the credentials are missing or were rejected";
const CERTIFICATE: &str = "the TLS certificate is not trusted";

/// Failures that a retry will not fix: the cause, the explanation, and lowercase phrases that identify it. The first
/// match wins.
const REJECTIONS: [(Cause, &str, &[&str]); 9] = [
    (
        Cause::PermissionDenied,
        "another account owns the path; add it to safe.directory with git config --system",
        &["dubious ownership"],
    ),
    (Cause::CredentialsRejected, "the SSH key cannot be loaded", &["load key"]),
    (Cause::HostKey, "the SSH host key does not match the known hosts", &["host key verification failed"]),
    (
        Cause::CredentialsRejected,
        CREDENTIALS,
        &["could not read username", "authentication failed", "error: 401", "error: 403", "permission denied ("],
    ),
    (
        Cause::Redirect,
        "the URL redirects; use the repository's current clone URL, including .git",
        &["returned error: 30"],
    ),
    (Cause::CertificateExpired, CERTIFICATE, &["certificate has expired"]),
    (Cause::CertificateName, CERTIFICATE, &["certificate subject name"]),
    (Cause::Certificate, CERTIFICATE, &["certificate verif", "certificate problem", "server verification failed"]),
    (
        Cause::NotFound,
        "the repository does not exist, or the credentials have no access to it",
        &["' not found", "repository not found", "could not be found", "does not appear to be a git repository"],
    ),
];

pub(super) fn explain(stderr: &str) -> PollError {
    let lowercase = stderr.to_lowercase();
    // Git ends every SSH failure with the same generic advice.
    let specific = stderr.split("\nfatal: Could not read from remote repository").next().unwrap_or(stderr);
    let words = specific.split(|c: char| c.is_whitespace() || c.is_control());
    let words: Vec<&str> = words.filter(|word| !word.trim_matches('@').is_empty() && *word != "fatal:").collect();
    let detail: String = words.join(" ").trim_end_matches('.').chars().take(DETAIL_CHARS_MAX).collect();
    if RATE_LIMITS.iter().any(|phrase| lowercase.contains(phrase)) {
        let error = PollError::unreachable(format!("the remote is limiting the rate of requests (git: {detail})"));
        return PollError { is_rate_limited: true, ..error.because(Cause::RateLimited) };
    }
    match REJECTIONS.iter().find(|(.., phrases)| phrases.iter().any(|phrase| lowercase.contains(phrase))) {
        Some((cause, explanation, _)) => PollError::rejected(format!("{explanation} (git: {detail})")).because(*cause),
        None => PollError::unreachable(detail).because(stderr::cause(stderr)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_output_is_classified() {
        for (stderr, expected) in [
            (
                "fatal: unable to access 'x': SSL certificate problem: certificate has expired",
                Cause::CertificateExpired,
            ),
            ("fatal: SSL: certificate subject name (a) does not match target host name 'b'", Cause::CertificateName),
            ("fatal: Authentication failed for 'x'", Cause::CredentialsRejected),
            ("Host key verification failed.", Cause::HostKey),
            ("fatal: unable to access 'x': The requested URL returned error: 502", Cause::Http(502)),
            ("fatal: unable to access 'x': The requested URL returned error: 429", Cause::RateLimited),
            ("ssh: connect to host x port 22: Connection refused", Cause::ConnectionRefused),
            ("fatal: unable to access 'x': Could not resolve host: x", Cause::Dns),
            ("fatal: write error: No space left on device", Cause::NoSpace),
            ("error: object file objects/ab/cd is empty", Cause::Corrupt),
            ("remote: aborting due to possible repository corruption on the remote side.", Cause::Unspecified),
        ] {
            assert_eq!(explain(stderr).cause(), expected, "{stderr}");
        }
    }
}
