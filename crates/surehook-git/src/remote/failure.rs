//! Classifies the error output of Git and ssh, whose exit status is the same for every failure. Pure.

use surehook_core::model::remote::PollError;

const DETAIL_CHARS_MAX: usize = 400;

/// Lowercase phrases of rate limiting, which some servers send with the status 403.
const RATE_LIMITS: [&str; 4] = ["error: 429", "http 429", "too many requests", "rate limit"];

/// Failures that a retry will not fix: the explanation, and lowercase phrases that identify it. The first match wins.
const REJECTIONS: [(&str, &[&str]); 7] = [
    ("another account owns the path; add it to safe.directory with git config --system", &["dubious ownership"]),
    ("the SSH key cannot be loaded", &["load key"]),
    ("the SSH host key does not match the known hosts", &["host key verification failed"]),
    (
        "the credentials are missing or were rejected",
        &["could not read username", "authentication failed", "error: 401", "error: 403", "permission denied ("],
    ),
    ("the URL redirects; use the repository's current clone URL, including .git", &["returned error: 30"]),
    (
        "the TLS certificate is not trusted",
        &["certificate verif", "certificate problem", "certificate subject name", "server verification failed"],
    ),
    (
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
        return PollError { is_rate_limited: true, ..error };
    }
    match REJECTIONS.iter().find(|(_, phrases)| phrases.iter().any(|phrase| lowercase.contains(phrase))) {
        Some((explanation, _)) => PollError::rejected(format!("{explanation} (git: {detail})")),
        None => PollError::unreachable(detail),
    }
}
