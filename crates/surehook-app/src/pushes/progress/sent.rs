//! Reads the lines of the endpoints that have a delivery, for many events at once.

use std::collections::{HashMap, HashSet};

use jiff::Timestamp;
use surehook_capture::payload::formats::Format;
use surehook_core::model::builds::status::StatusState;
use surehook_outbox::internal::{admission, event_webhooks};
use uuid::Uuid;

use super::EndpointProgress;
use crate::builds::{BuildView, Recipients, builds_of};
use crate::diagnosis::brief::{self, Brief};
use crate::{App, AppError, time};

/// Bounds the memory of a batch. An event's deliveries are never split.
const BATCH_DELIVERIES_MAX: usize = 1_000;

/// Passes each event that has a delivery to `inspect`, with its lines. The caller checks that the events are visible.
pub(crate) async fn inspect_lines(
    app: &App,
    event_ids: &[Uuid],
    mut inspect: impl FnMut(Uuid, Vec<EndpointProgress>),
) -> Result<(), AppError> {
    if event_ids.is_empty() {
        return Ok(());
    }
    let all = admission::transient(event_webhooks::decisive_deliveries(&app.database, event_ids)).await?;
    let mut batches: Vec<Vec<Uuid>> = Vec::new();
    for of_event in all {
        match batches.last_mut() {
            Some(batch) if batch.len() + of_event.len() <= BATCH_DELIVERIES_MAX => batch.extend(of_event),
            _ => batches.push(of_event),
        }
    }
    for batch in batches {
        for (event_id, lines) in admission::transient(read_batch(app, &batch)).await? {
            inspect(event_id, lines);
        }
    }
    Ok(())
}

async fn read_batch(app: &App, delivery_ids: &[Uuid]) -> Result<Vec<(Uuid, Vec<EndpointProgress>)>, AppError> {
    let mut recipients = Recipients::new();
    let mut by_event: HashMap<Uuid, Vec<Brief>> = HashMap::new();
    for brief in brief::of_deliveries(app, delivery_ids).await?.into_values() {
        let delivery = &brief.facts.delivery;
        recipients.entry(delivery.event_id).or_default().push((delivery.endpoint_id, delivery.published_at));
        by_event.entry(delivery.event_id).or_default().push(brief);
    }
    let builds = builds_of(app, &recipients).await?;
    let now = time::now(app).await?;
    Ok(by_event.into_iter().map(|(event_id, briefs)| (event_id, lines_of_event(&briefs, &builds, now))).collect())
}

/// A status does not name its endpoint. One without `expect_status` gets a status only if no other endpoint expects it.
fn lines_of_event(
    briefs: &[Brief],
    builds: &HashMap<(Uuid, Uuid), BuildView>,
    now: Timestamp,
) -> Vec<EndpointProgress> {
    let build_of = |brief: &Brief| builds.get(&(brief.facts.delivery.event_id, brief.facts.delivery.endpoint_id));
    let status_id = |build: &BuildView| build.status.as_ref().map(|status| status.status_id);
    let expected: HashSet<_> =
        briefs.iter().filter_map(build_of).filter(|build| build.expected_context.is_some()).map(status_id).collect();
    let has_only_chats = briefs.iter().all(|brief| brief.format == Format::Slack.as_str());
    let can_claim = |brief: &Brief, build: &BuildView| {
        // Only an endpoint that expects the build knows whether green statuses are enough.
        let is_green = build.status.as_ref().is_some_and(|status| status.state == StatusState::Success);
        !expected.contains(&status_id(build))
            && (expected.is_empty() || !is_green)
            && (has_only_chats || brief.format != Format::Slack.as_str())
    };

    let mut lines = Vec::new();
    for brief in briefs {
        let mut line = EndpointProgress::of_delivery(brief);
        match build_of(brief).filter(|_| line.can_have_build()) {
            Some(build) if build.expected_context.is_some() => line.add_build(build, now),
            Some(build) if can_claim(brief, build) && build.lack.is_some() => line.add_ignored_context(build),
            Some(build) if can_claim(brief, build) => line.add_build(build, now),
            _ => {}
        }
        lines.push(line);
    }
    lines
}
