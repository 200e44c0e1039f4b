//! The errors and warnings for the options `send` and `expect_status`.

use surehook_core::message;
use surehook_core::model::forge::ForgeKind;
use surehook_core::model::message::{Part, Setting, Warning};
use surehook_outbox::Sql;
use surehook_outbox::internal::endpoints::StoredEndpoint;
use surehook_outbox::model::target::NATIVE;
use surehook_store::relay;

use crate::AppError;

/// States of a build, which are easily mistaken for the value of `expect_status`.
const STATE_WORDS: [&str; 7] = ["success", "pending", "failure", "error", "passed", "failed", "ok"];

/// The error for a request that would send to an endpoint without a URL.
pub(crate) fn lacks_url(name: &str) -> AppError {
    AppError::conflict(format!("Endpoint {name} has no URL, and only alerts."))
        .hint(format!("Start the build in the CI server, or add a URL with: surehook endpoint set {name} --url URL"))
}

/// Warns about a new endpoint that has no URL yet, and whose format will not suit a forge's CI server.
pub(super) async fn format_warning(client: &impl Sql, endpoint: &StoredEndpoint) -> Result<Option<Warning>, AppError> {
    if !endpoint.settings.url.is_empty() || endpoint.format != NATIVE {
        return Ok(None);
    }
    for kind in ForgeKind::ALL {
        if relay::has_connection(client, kind.as_str()).await? {
            let advice = message![
                "This endpoint covers only pushes, and its format cannot be changed. To cover pull requests, or to send \
                 the forge's webhooks later, add it with ",
                Part::Value(Setting::Format, kind.as_str().into()),
                " and select them with ",
                Setting::EventTypes,
                "."
            ];
            return Ok(Some(advice.into()));
        }
    }
    Ok(None)
}

/// Warns if the expected context looks like a state. It is not refused, because a job can have such a name.
pub(super) fn context_warning(endpoint: &StoredEndpoint) -> Option<Warning> {
    let context = endpoint.settings.expect_status.as_deref()?;
    if !STATE_WORDS.iter().any(|word| word.eq_ignore_ascii_case(context)) {
        return None;
    }
    let advice = format!(
        " takes the name of a status (its context), not its state. Unless a job is named {context}, every build will be \
         missing. Use * for any status."
    );
    Some(message![Setting::ExpectStatus, advice].into())
}
