//! A result together with the warnings that it caused, and the warnings that several use cases give.

use serde::{Deserialize, Serialize};
use surehook_core::message;
use surehook_core::model::message::{Message, Setting, Warning, WarningCode};
use surehook_store::endpoints::scopes::UnmatchedEndpoint;
use utoipa::ToSchema;

/// The result of an operation that succeeded but may need attention.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct WithWarnings<T> {
    #[serde(flatten)]
    pub value: T,
    /// Side effects that the caller may not expect.
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Warning>,
}

/// Warns that a new list of exclusions lacks a glob of the stored one.
pub(crate) fn dropped_exclusion(glob: &str) -> Warning {
    let message = message![format!("{glob} is no longer excluded: "), Setting::Excludes, " replaces the whole list"];
    Warning { code: WarningCode::DroppedEntry, message }
}

/// Warns that a connection's new selection lacks a glob of the stored one.
pub(crate) fn dropped_inclusion(glob: &str) -> Warning {
    let message = message![format!("{glob} is no longer included: "), Setting::Includes, " replaces the whole list"];
    Warning { code: WarningCode::DroppedEntry, message }
}

/// Warns that a new list of headers lacks a stored one, whose value is lost.
pub(crate) fn dropped_header(name: &str) -> Warning {
    let message = message![
        format!("The header {name} was removed: "),
        Setting::Headers,
        " replaces the whole list. To keep a stored header, list it with the value ***."
    ];
    Warning { code: WarningCode::DroppedEntry, message }
}

/// Warns that a scope of an endpoint matches no repository.
pub(crate) fn unmatched_scope(unmatched: &UnmatchedEndpoint) -> Warning {
    let UnmatchedEndpoint { scope, problem, advice, .. } = unmatched;
    let elsewhere = message!["Add the repository, or correct ", Setting::Repositories, "."];
    let mut message = message![problem, ". ", Message::either(advice, elsewhere)];
    if unmatched.may_be_for_application {
        message = message![
            message,
            " (If it is for your application's events, name their types with ",
            Setting::EventTypes,
            ".)"
        ];
    }
    Warning { code: WarningCode::UnmatchedScope(scope.clone()), message }
}
