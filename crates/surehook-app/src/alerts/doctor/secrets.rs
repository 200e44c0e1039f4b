//! Checks that secrets are readable, and known only to their owners.

use std::collections::{BTreeMap, BTreeSet};

use secrecy::ExposeSecret as _;
use sha2::{Digest as _, Sha256};
use surehook_core::manual;
use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointColumns};
use surehook_runtime::{Database, DatabaseError, admission};

use super::Finding;
use crate::installation::encryption;
use crate::wording::list;
use crate::{App, AppError};

/// Checks the master key and the encrypted secrets.
pub(super) async fn check(app: &App) -> Result<Vec<Finding>, AppError> {
    let status = encryption::status(app).await?;
    let warnings = status.warnings.iter().map(|found| Problem::new(Kind::SecretsExposed, found, "", found.to_string()));
    let advice = format!("See {}.", manual::page("docs/guides/encryption.md"));
    let findings = warnings.map(|problem| Finding::problem(problem).with_advice(&advice));
    Ok(std::iter::once(Finding::ok("secrets", status.value.summary())).chain(findings).collect())
}

const SECRETS_LISTED_MAX: usize = 10;
const ENDPOINTS_NAMED_MAX: usize = 10;

/// The endpoints that sign with one secret.
#[derive(Default)]
struct Signers {
    /// `None` stands for all endpoints without an owner.
    owners: BTreeSet<Option<String>>,
    endpoints: BTreeSet<String>,
}

/// Checks that no owner knows a secret that signs the webhooks of another owner, or of an endpoint without one.
pub(super) async fn check_shared(database: &Database) -> Result<Vec<Finding>, AppError> {
    let names = endpoint_lists::names(database, None, false).await?;
    if !names.iter().any(|endpoint| endpoint.has_owner) {
        return Ok(Vec::new());
    }
    let ids = Vec::from_iter(names.iter().map(|endpoint| endpoint.endpoint_id));

    let mut by_secret = BTreeMap::<[u8; 32], Signers>::new();
    for batch in endpoint_lists::batches(database, &ids, false).await? {
        let all = match admission::transient(batch.read(database, EndpointColumns::WithoutAuthorities)).await {
            // The check of secrets reports those that cannot be decrypted.
            Err(DatabaseError::Unsuitable(_)) => continue,
            read => read?,
        };
        for endpoint in &all {
            // During a rotation, both secrets sign.
            for secret in endpoint.secret_next.iter().chain([&endpoint.secret]) {
                let signers = by_secret.entry(Sha256::digest(secret.expose_secret()).into()).or_default();
                signers.owners.insert(endpoint.owner.clone());
                signers.endpoints.insert(endpoint.name.clone());
            }
        }
    }

    let mut shared = Vec::from_iter(by_secret.into_values().filter(|signers| signers.owners.len() > 1));
    // The order of the digests would tell something about the secrets.
    shared.sort_by(|first, second| first.endpoints.cmp(&second.endpoints));
    Ok(shared.iter().take(SECRETS_LISTED_MAX).map(finding).collect())
}

fn finding(Signers { endpoints, .. }: &Signers) -> Finding {
    let names = list(&Vec::from_iter(endpoints), ENDPOINTS_NAMED_MAX);
    Finding::fail(
        "shared secret",
        format!("the endpoints {names} share a secret but not an owner, so an owner can forge the others' webhooks"),
        "Give each of them a new secret: surehook endpoint rotate-secret NAME",
    )
}
