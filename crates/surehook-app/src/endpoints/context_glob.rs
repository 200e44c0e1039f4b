//! Warns about an expected status that is a valid glob, but was probably meant as something else.

use surehook_core::message;
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::message::{Setting, Warning};

const RESULTS: [&str; 8] = ["success", "failure", "error", "pending", "passed", "failed", "ok", "true"];

/// A job can really have such a name, so this is no error.
pub(crate) fn warning(policy: &BuildPolicy) -> Option<Warning> {
    let glob = policy.expect_status.as_deref()?;

    let mistake = if glob.split(',').all(is_result) {
        format!("{glob:?} looks like a result. To accept any build, use '*'.")
    } else if is_list(glob) {
        let contexts = Vec::from_iter(glob.split(',').map(str::trim));
        format!("{glob:?} is read as one name. To accept any of several, use '{{{}}}'.", contexts.join(","))
    } else {
        return None;
    };
    let purpose = " takes a glob of contexts, which are the names of builds, such as 'ci/*'. ";
    Some(message![Setting::ExpectStatus, purpose, mistake].into())
}

/// Whether this is a build's state, or an HTTP status such as `200` or `2xx`.
fn is_result(text: &str) -> bool {
    let text = text.trim().to_ascii_lowercase();
    RESULTS.contains(&text.as_str()) || matches!(text.as_bytes(), [b'1'..=b'5', b'0'..=b'9' | b'x', b'0'..=b'9' | b'x'])
}

/// A comma in brackets belongs to the glob, or to the name of a job in a matrix.
fn is_list(glob: &str) -> bool {
    glob.contains(',') && !glob.contains(['{', '(', '['])
}
