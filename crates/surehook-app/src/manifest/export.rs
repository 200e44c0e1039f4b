//! Writes an installation's settings as a manifest. Each secret becomes a reference to a variable.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use super::references::is_optional;
use super::scopes::{self, ALLOW_MISSING};
use super::values::{is_secret, key_text, name_text, value_text};
use super::{Kind, MANIFEST_BYTES_MAX, customers, endpoints, read_installation, repositories};
use crate::views::mask::Mask;
use crate::{App, AppError};

const PREAMBLE: &str = "# Apply with: surehook apply -f FILE\n\
    # Secrets are not exported. With keep = true, an unset variable leaves the stored value unchanged.\n";

/// The keys that begin a table. The others follow in alphabetical order.
const LEADING_KEYS: [&str; 8] = ["kind", "owner", "url", "org", "repositories", "aggregate_id", "alerts", "format"];

/// An installation's settings.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Exported {
    /// TOML, without secrets or settings that have their default.
    pub manifest: String,
    /// The settings that it lacks, because this server cannot read them, and anything else that affects applying it.
    pub warnings: Vec<String>,
}

/// The same settings always give the same text.
pub async fn export(app: &App) -> Result<Exported, AppError> {
    let mut installation = read_installation(app, None).await?;
    let omission = customers::omit_from_export(&mut installation);
    let mut uses = BTreeMap::<String, usize>::new();
    for ((kind, name), values) in &installation {
        for (key, _) in values.iter().filter(|(key, value)| is_secret(*kind, key, value)) {
            *uses.entry(variable(*kind, name, key)).or_default() += 1;
        }
    }
    let mut manifest = PREAMBLE.to_owned();
    let orgs = scopes::organizations(&installation);
    for ((kind, name), values) in &installation {
        manifest += &format!("\n[{}.{}]\n", kind.section(), name_text(name));
        let mut settings = Vec::from_iter(values);
        settings.sort_by_key(|(key, _)| LEADING_KEYS.iter().position(|first| first == key).unwrap_or(usize::MAX));
        for (key, value) in settings {
            let text = if is_secret(*kind, key, value) {
                reference(*kind, name, key, value, &uses)
            } else {
                value_text(value)
            };
            let comment = if is_optional(key, values) { "  # optional" } else { "" };
            manifest += &format!("{} = {text}{comment}\n", key_text(key));
        }
        if *kind == Kind::Endpoint && endpoints::would_imply_pushes(name, values) {
            manifest += "event_types = [\"*\"]\n";
        }
        if scopes::needs_allow_missing(values, &installation, &orgs) {
            manifest += &format!("{ALLOW_MISSING} = true\n");
        }
    }
    let mut warnings = repositories::export_warnings(app, &installation).await?;
    warnings.extend(omission);
    if manifest.len() > MANIFEST_BYTES_MAX {
        warnings.push(format!(
            "The export is larger than {MANIFEST_BYTES_MAX} bytes, which apply rejects. \
             Move its templates and certificates to files, or split it and apply the parts without --prune."
        ));
    }
    Ok(Exported { manifest, warnings })
}

fn reference(kind: Kind, name: &str, key: &str, value: &Value, uses: &BTreeMap<String, usize>) -> String {
    let mut variable = variable(kind, name, key);
    // The endpoints ci-eu and ci.eu must not get each other's secret.
    if uses.get(&variable) > Some(&1) {
        variable += &format!("_{}", hex::encode_upper(&Sha256::digest(format!("{name}\n{key}"))[..4]));
    }
    let url = value.as_str().filter(|_| key == "url").map(|url| Mask::Hide.url(url).replace(char::is_control, " "));
    let comment = url.map(|url| format!("  # {url}")).unwrap_or_default();
    format!("{{ env = \"{variable}\", keep = true }}{comment}")
}

/// Builds never inherit a variable with this prefix.
fn variable(kind: Kind, name: &str, key: &str) -> String {
    format!("SUREHOOK_{kind}_{name}_{key}").to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}
