//! A result together with the warnings that it caused.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The result of an operation that succeeded but may need attention.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct WithWarnings<T> {
    #[serde(flatten)]
    pub value: T,
    /// Side effects that the caller may not expect.
    pub warnings: Vec<String>,
}
