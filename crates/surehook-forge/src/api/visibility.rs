//! Says which results a credential cannot see, and remembers that a fine-grained token gets no check runs.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use surehook_core::model::forges::ForgeError;

/// GitHub may allow these requests one day. A new token has a new client, which remembers nothing.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(3600);
const FINE_GRAINED_REFUSAL: &str = "not accessible by personal access token";
const HIDDEN_FROM_TOKEN: &str = "check runs are invisible to a fine-grained token, so single jobs of Actions and \
    other CI servers that report only check runs need a classic token or a GitHub App";

/// When GitHub last refused check runs to a fine-grained token.
#[derive(Default)]
pub(crate) struct CheckRunAccess(Mutex<Option<Instant>>);

impl CheckRunAccess {
    /// Makes a request for check runs, unless it is known to be refused. The inner error says that they are invisible.
    ///
    /// Those of a public repository need no permission, so they are always requested.
    pub(crate) async fn read<T>(
        &self,
        is_private: bool,
        request: impl Future<Output = Result<T, ForgeError>>,
    ) -> Result<Result<T, String>, ForgeError> {
        let refused_at = *self.0.lock();
        if is_private && refused_at.is_some_and(|at| at.elapsed() < REFUSAL_AGE_MAX) {
            return Ok(Err(HIDDEN_FROM_TOKEN.into()));
        }
        match request.await {
            Err(ForgeError::Rejected(reason)) if reason.to_string().contains(FINE_GRAINED_REFUSAL) => {
                *self.0.lock() = Some(Instant::now());
                Ok(Err(HIDDEN_FROM_TOKEN.into()))
            }
            Err(error) if error.is_absence() => Ok(Err(format!("check runs are invisible: {error}"))),
            found => found.map(Ok),
        }
    }
}

/// `None` if the forge does not have it, or hides it from the credential. Any other error may be transient, and stays one.
pub fn if_visible<T>(read: Result<T, ForgeError>) -> Result<Option<T>, ForgeError> {
    match read {
        Err(error) if error.is_absence() => Ok(None),
        read => read.map(Some),
    }
}

/// Turns `NotFound` into `None`. Unlike [`if_visible`], it keeps a refusal as an error.
pub(crate) fn if_found<T>(read: Result<T, ForgeError>) -> Result<Option<T>, ForgeError> {
    match read {
        Err(ForgeError::NotFound(_)) => Ok(None),
        read => read.map(Some),
    }
}

/// Extends the reason why check runs are invisible, after the workflow runs were refused too.
pub(crate) fn without_actions(reason: &str) -> String {
    format!("GitHub Actions is invisible without read access to Actions, and {reason}")
}
