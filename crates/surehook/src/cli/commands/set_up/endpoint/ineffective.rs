//! Warns about options for builds that were typed, but have no effect with the endpoint's other settings.
//!
//! Forms and manifests also submit the settings that nobody chose, so only the command line can tell.

use surehook_app::endpoints::{EndpointPatch, EndpointRecord};
use surehook_capture::payload::formats::Format;
use surehook_capture::payload::relayed::Relayed;

use crate::cli::output::warn;

pub(super) fn warn_about_options(typed: &EndpointPatch, saved: &EndpointRecord) {
    if saved.options.expect_status.is_none() {
        let options = [
            ("--expect-builds", &typed.expect_builds),
            ("--expect-pull-requests", &typed.expect_pull_requests),
            ("--expect-build-per", &typed.expect_build_per),
        ];
        for (flag, _) in options.into_iter().filter(|(_, value)| value.is_some()) {
            warn(&format!("{flag} has no effect without --expect-status."));
        }
    } else if typed.expect_pull_requests.as_deref().is_some_and(|value| value != "none") {
        let Some(Format::Forge(kind)) = Format::parse(&saved.format) else {
            return warn("--expect-pull-requests has no effect, because only a forge's format has pull requests.");
        };
        let event_type = Relayed::pull_request(kind).name;
        if !saved.event_types.iter().flatten().any(|name| name == event_type) {
            warn(&format!("--expect-pull-requests has no effect unless --event-type includes {event_type}."));
        }
    }
}
