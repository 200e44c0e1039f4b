//! Checks the master key and the encrypted secrets.

use surehook_core::manual;
use surehook_core::model::alerts::problem::{Kind, Problem};

use super::Finding;
use crate::installation::encryption;
use crate::{App, AppError};

pub(super) async fn check(app: &App) -> Result<Vec<Finding>, AppError> {
    let status = encryption::status(app).await?;
    let warnings = status.warnings.iter().map(|found| Problem::new(Kind::SecretsExposed, found, "", found.to_string()));
    let advice = format!("See {}.", manual::page("docs/guides/encryption.md"));
    let findings = warnings.map(|problem| Finding::problem(problem).with_advice(&advice));
    Ok(std::iter::once(Finding::ok("secrets", status.value.summary())).chain(findings).collect())
}
