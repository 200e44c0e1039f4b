//! Finds the versions of an endpoint's settings from which a request can have been made. It computes the signatures
//! itself, as the manual describes them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::Value;
use sha2::Sha256;
use surehook_testkit::receiver::Request;

use crate::request_audit::profiles::Format;
use crate::request_audit::receivers::Arrival;
use crate::request_audit::record::{Endpoint, Event};
use crate::request_audit::settings::{CUSTOM_HEADER, Settings};

/// The versions that fit every part of the request. If there is none, the error lists those that fit each part.
pub(super) fn versions_of(endpoint: &Endpoint, event: Option<&Event>, arrival: &Arrival) -> Result<Vec<usize>, String> {
    let request = &arrival.request;
    let fitting = |fits: &dyn Fn(&Settings) -> bool| {
        Vec::from_iter((0..endpoint.versions.len()).filter(|index| fits(&endpoint.versions[*index].settings)))
    };
    let path = |settings: &Settings| event.map_or_else(|| settings.path_with(""), |event| settings.path(event));
    let authorization =
        |settings: &Settings| settings.credentials.as_ref().map(|text| format!("Basic {}", STANDARD.encode(text)));

    let parts = [
        ("host", fitting(&|it| it.host == arrival.host && request.header("host") == Some(&it.host.to_string()))),
        ("path", fitting(&|it| request.path == path(it))),
        ("credentials", fitting(&|it| request.header("authorization") == authorization(it).as_deref())),
        ("header", fitting(&|it| request.header(CUSTOM_HEADER) == Some(&it.header))),
        ("secret", fitting(&|it| is_signed_with(it, endpoint.profile.format, request))),
    ];
    let fits_all = |version: &usize| parts.iter().all(|(_, versions)| versions.contains(version));
    let versions = Vec::from_iter((0..endpoint.versions.len()).filter(fits_all));
    if versions.is_empty() { Err(format!("the versions of its parts are {parts:?}")) } else { Ok(versions) }
}

fn is_signed_with(settings: &Settings, format: Format, request: &Request) -> bool {
    let secret = &settings.secret;
    let digest = hex::encode(hmac_sha256(secret.as_bytes(), &request.body));
    let has = |name: &str, value: &str| request.header(name) == Some(value);
    let has_github_signature = has("x-hub-signature-256", &format!("sha256={digest}"));

    let has_proof_of_format = match format {
        Format::Github => has_github_signature,
        Format::Gitea => has_github_signature && has("x-gitea-signature", &digest),
        Format::Gitlab => has("x-gitlab-token", secret),
        Format::Pagerduty => {
            serde_json::from_slice::<Value>(&request.body).is_ok_and(|body| body["routing_key"] == **secret)
        }
        _ => true,
    };
    let secrets = [secret].into_iter().chain(&settings.next_secret);
    let signatures = Vec::from_iter(secrets.map(|secret| standard_signature(secret, request)));
    has_proof_of_format && has("x-signature", &digest) && has("webhook-signature", &signatures.join(" "))
}

/// One entry of the header `webhook-signature`.
fn standard_signature(secret: &str, request: &Request) -> String {
    let key = match secret.strip_prefix("whsec_") {
        Some(encoded) => STANDARD.decode(encoded).unwrap(),
        None => secret.into(),
    };
    let header = |name| request.header(name).unwrap_or_default();
    let prefix = format!("{}.{}.", header("webhook-id"), header("webhook-timestamp"));
    format!("v1,{}", STANDARD.encode(hmac_sha256(&key, &[prefix.as_bytes(), &request.body].concat())))
}

fn hmac_sha256(key: &[u8], message: &[u8]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    mac.update(message);
    mac.finalize().into_bytes().to_vec()
}
