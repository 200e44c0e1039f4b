//! A result together with the warnings that it caused.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The result of an operation that succeeded but may need attention.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct WithWarnings<T> {
    #[serde(flatten)]
    pub(crate) value: T,
    /// Side effects that the caller may not expect.
    pub(crate) warnings: Vec<String>,
}
