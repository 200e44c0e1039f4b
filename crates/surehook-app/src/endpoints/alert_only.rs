//! The advised settings of an endpoint that only alerts, for `forge add --check-builds`, the dashboard and the hints.

use surehook_capture::payload::formats::Format;
use surehook_capture::payload::relayed::Relayed;
use surehook_capture::routing::configure::default_event_types;
use surehook_core::model::forges::ForgeKind;
use surehook_outbox::model::send_mode::SendMode;

use super::{CreateEndpoint, EndpointPatch};

pub const EXPECT_STATUS: &str = "*";
pub const EXPECT_BUILDS: &str = "usual";

/// The forge's names for pushes and pull requests.
pub fn event_types(kind: ForgeKind) -> Vec<String> {
    let mut types = default_event_types(Format::Forge(kind)).unwrap_or_default();
    types.push(Relayed::pull_request(kind).name.to_owned());
    types
}

/// The endpoint for all repositories of a connection.
pub fn request(connection: &str, kind: ForgeKind, org: &str) -> CreateEndpoint {
    let settings = EndpointPatch {
        repository: Some(format!("{org}/*")),
        event_types: Some(event_types(kind)),
        send: Some(SendMode::Never.as_str().into()),
        expect_status: Some(EXPECT_STATUS.into()),
        expect_builds: Some(EXPECT_BUILDS.into()),
        ..EndpointPatch::default()
    };
    CreateEndpoint {
        name: name(connection),
        format: Some(kind.as_str().into()),
        alerts: false,
        backfill_since: None,
        settings,
    }
}

/// The command that adds the same endpoint as [`request`].
pub fn command(connection: &str, kind: ForgeKind, org: &str) -> String {
    format!(
        "surehook endpoint add {} --repo '{org}/*' --format {kind} --event-type {} --expect-status '{EXPECT_STATUS}' \
         --expect-builds {EXPECT_BUILDS}",
        name(connection),
        event_types(kind).join(",")
    )
}

pub fn name(connection: &str) -> String {
    format!("{connection}-builds")
}
