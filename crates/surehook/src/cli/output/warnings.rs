//! Prints results that come with warnings.

use serde::Serialize;
use surehook_app::WithWarnings;

use super::{CliError, Out};

impl Out {
    /// Prints the warnings to standard error, then the result.
    pub(crate) fn with_warnings<T: Serialize>(
        self,
        result: &WithWarnings<T>,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        for warning in &result.warnings {
            super::warn(&warning.to_string());
        }
        self.one(&result.value, || text(&result.value))
    }
}
