//! Checks the master key and the encrypted secrets.

use super::Finding;
use crate::app::{App, encryption};

pub(super) async fn check(app: &App) -> Vec<Finding> {
    match encryption::status(app).await {
        Ok(status) => {
            let warnings =
                status.warnings.iter().map(|found| Finding::warn("secrets", found, "See docs/guides/encryption.md."));
            std::iter::once(Finding::ok("secrets", status.value.summary())).chain(warnings).collect()
        }
        Err(error) => vec![Finding::of_error("secrets", error)],
    }
}
