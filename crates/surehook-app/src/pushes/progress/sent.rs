//! Reads the lines of the endpoints that have a delivery, for many events at once.

use std::collections::{HashMap, HashSet};

use jiff::Timestamp;
use surehook_capture::payload::formats::Format;
use surehook_core::model::builds::status::StatusState;
use surehook_outbox::store::operate::events::find_event;
use surehook_runtime::admission;
use surehook_store::endpoints::build_policies;
use surehook_store::pushes::audience;
use uuid::Uuid;

use super::{EndpointProgress, ProgressResult};
use crate::builds::{BuildView, Recipients, builds_of};
use crate::deliveries::sql::webhooks;
use crate::deployments::{self, DeploymentProgress};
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
    let all = admission::transient(webhooks::decisive_deliveries(&app.database, event_ids)).await?;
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
    let shown = Vec::from_iter(by_event.values().flatten().map(|brief| &brief.facts.delivery));
    let deployed = Box::pin(deployments::progress(&app.database, &shown)).await?;
    let now = time::now(app).await?;
    let mut events = Vec::from_iter(
        by_event.iter().map(|(event_id, briefs)| (*event_id, lines_of_event(briefs, &builds, &deployed, now))),
    );
    Box::pin(withdraw_unjudged_passes(app, &by_event, &mut events)).await?;
    Ok(events)
}

/// An endpoint that expects no build cannot let a push pass beside one that does, even if that has no delivery of it.
/// The lines of each event are in the order of its briefs.
async fn withdraw_unjudged_passes(
    app: &App,
    briefs: &HashMap<Uuid, Vec<Brief>>,
    events: &mut [(Uuid, Vec<EndpointProgress>)],
) -> Result<(), AppError> {
    let is_unjudged = |line: &EndpointProgress| !line.expects_build && line.result() == ProgressResult::Success;
    if !events.iter().flat_map(|(_, lines)| lines).any(is_unjudged) {
        return Ok(());
    }
    let policies = build_policies::in_force(&app.database).await?;
    let expecting: HashSet<Uuid> = policies.iter().map(|policy| policy.endpoint_id).collect();
    if expecting.is_empty() {
        return Ok(());
    }

    // An endpoint that expects builds has judged its own line, also for an exempt push.
    let is_doubtful = |line: &EndpointProgress| is_unjudged(line) && !expecting.contains(&line.endpoint_id);
    for (event_id, lines) in events {
        if !lines.iter().any(is_doubtful) {
            continue;
        }
        let Some(event) = find_event(&app.database, *event_id).await? else { continue };
        let mut audience = audience::endpoint_matches(&app.database.session().await?, &event).await?;
        audience.retain(|endpoint| endpoint.is_in_scope && endpoint.is_subscribed && !endpoint.is_newer);
        audience.retain(|endpoint| endpoint.deliveries.is_empty() && expecting.contains(&endpoint.endpoint_id));
        let Some(judge) = audience.first() else { continue };

        for (line, brief) in lines.iter_mut().zip(briefs.get(event_id).into_iter().flatten()) {
            if is_doubtful(line) {
                let deployment = line.deployment.take();
                *line = EndpointProgress::of_delivery(brief);
                line.add_absent_judge(&judge.name);
                line.deployment = deployment;
                line.lead_with_deployment();
            }
        }
    }
    Ok(())
}

/// A status does not name its endpoint. One without `expect_status` gets a status only if no other endpoint expects it.
fn lines_of_event(
    briefs: &[Brief],
    builds: &HashMap<(Uuid, Uuid), BuildView>,
    deployed: &HashMap<Uuid, DeploymentProgress>,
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
        if let Some(deployment) = deployed.get(&brief.facts.delivery.delivery_id) {
            line.add_deployment(deployment.clone());
        }
        match build_of(brief).filter(|_| line.can_have_build()) {
            Some(build) if build.expected_context.is_some() => line.add_build(build, now),
            Some(build) if can_claim(brief, build) && build.lack.is_some() => line.add_ignored_context(build),
            Some(build) if can_claim(brief, build) => line.add_build(build, now),
            _ => {}
        }
        line.lead_with_deployment();
        lines.push(line);
    }
    lines
}
