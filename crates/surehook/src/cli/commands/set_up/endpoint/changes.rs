//! `surehook endpoint set`: changes an endpoint, and prints the settings that have changed.

use surehook_app::endpoints::backfill::BackfillRequest;
use surehook_app::endpoints::{EndpointPatch, EndpointView, standard_form_advice};
use surehook_app::views::mask::Mask;

use super::SetArgs;
use super::check::print_with_check;
use super::show::{Rows, print_warnings, setting_rows, with_consequences};
use crate::cli::client::Client;
use crate::cli::output::{CliError, Out, cell, properties, suggestions, warn};

const NOT_SET: &str = "(not set)";

pub(super) async fn run(client: Client<'_>, mut args: SetArgs, mask: Mask, out: Out) -> Result<(), CliError> {
    let name = args.name.clone();
    args.check_fixed_settings(client).await?;
    let backfill_since = args.backfill.take();
    let patch = args.into_patch().await?;
    let affects_expectation = patch.affects_expectation();
    let new_secret = patch.secret_next.clone().or_else(|| patch.secret.clone());
    // The update may repair an endpoint that cannot be read, and reports any other failure itself.
    let before = if out.is_json() { None } else { client.show_endpoint(&name).await.ok() };
    let before = before.as_ref().map(|detail| &detail.endpoint);
    let secret_rows = secret_rows(&patch, before.is_some_and(|endpoint| endpoint.record.rotating_secret));
    let mut saved = client.update_endpoint(&name, patch.clone()).await?;
    super::ineffective::warn_about_options(&patch, &saved.detail.endpoint.record);
    print_warnings(&saved.detail);
    if let Some(since) = backfill_since {
        let request = BackfillRequest { since, rate: None, force: false };
        let backfill = client.start_backfill(&name, request).await.inspect_err(|_| warn("The settings were saved."))?;
        backfill.warning.as_deref().into_iter().chain(backfill.order_warning.as_deref()).for_each(warn);
        saved.backfill = Some(backfill.started);
    }
    let after = &saved.detail.endpoint;
    let name = &after.record.name;
    let mut rows = [changed_rows(before, after, mask), secret_rows].concat();
    if let Some(before) = before {
        rows.extend(removed_rows(before, after));
    }
    let mut parts = vec![format!("Updated endpoint {name}.")];
    if !rows.is_empty() {
        parts.push(properties(&rows));
    }
    parts.push(format!("For all its settings, run: surehook endpoint show {name}"));
    if let Some(secret) = &new_secret {
        parts.extend(standard_form_advice(&after.record.format, secret).map(String::from));
    }
    let text = suggestions::complete(&with_consequences(parts, &saved));
    let needs_check = affects_expectation && after.record.options.expect_status.is_some();
    print_with_check(needs_check.then(|| Box::pin(client.check_builds(name))), &saved, &text, out).await
}

/// An endpoint's view has no secrets, so their changes come from the request.
fn secret_rows(patch: &EndpointPatch, was_rotating: bool) -> Rows {
    let mut rows = Rows::new();
    if patch.secret.is_some() {
        rows.push(("secret", "replaced".into()));
    }
    if patch.secret_next.is_some() {
        rows.push(("rotation", "in progress; end it with --end-rotation".into()));
    } else if was_rotating && patch.secret.is_some() {
        rows.push(("rotation", "cancelled; the second secret was removed".into()));
    }
    if patch.end_rotation {
        rows.push(("rotation", "ended".into()));
    }
    rows
}

/// Compares the values before they are masked, so that a change to a hidden part is listed too.
fn changed_rows(before: Option<&EndpointView>, after: &EndpointView, mask: Mask) -> Rows {
    let old = before.map(comparable_rows).unwrap_or_default();
    let new = comparable_rows(after);
    let shown = setting_rows(&after.clone().masked(mask));
    let mut rows = Rows::new();
    for &(label, _) in new.iter().chain(&old) {
        let is_listed = rows.iter().any(|(listed, _)| *listed == label);
        if is_listed || values(&old, label) == values(&new, label) {
            continue;
        }
        match values(&shown, label).as_slice() {
            [] => rows.push((label, NOT_SET.into())),
            current => rows.extend(current.iter().map(|&value| (label, value.to_owned()))),
        }
    }
    rows
}

/// An option replaces its whole list, although it can look as if it added to it.
fn removed_rows(before: &EndpointView, after: &EndpointView) -> Rows {
    let mut rows = Rows::new();
    for ((label, mut removed), (_, kept)) in lists(before).into_iter().zip(lists(after)) {
        removed.retain(|entry| !kept.contains(entry));
        // A list is only emptied on purpose.
        if !removed.is_empty() && !kept.is_empty() {
            rows.push((label, cell(&removed.join(", "), 500)));
        }
    }
    rows
}

/// Headers are not among these, because the loss of one causes a warning.
fn lists(endpoint: &EndpointView) -> [(&'static str, Vec<String>); 7] {
    let options = &endpoint.record.options;
    [
        ("removed scopes", endpoint.scopes()),
        ("removed filters", endpoint.filter_options.clone()),
        ("removed event types", endpoint.record.event_types.clone().unwrap_or_default()),
        ("removed ranges", options.allowed_ranges.clone()),
        ("removed statuses", options.accept_statuses.iter().map(i32::to_string).collect()),
        ("no longer required", options.require_status.clone()),
        ("removed certificates", options.ca_subjects.clone()),
    ]
}

fn comparable_rows(endpoint: &EndpointView) -> Rows {
    let mut rows = setting_rows(endpoint);
    // This row is a consequence of the filter, which has its own.
    rows.retain(|(label, _)| *label != "refs");
    // The row of a long template has only its start.
    rows.extend(endpoint.template.body.clone().map(|body| ("body template", body)));
    rows
}

/// The values that are in use. Only headers have several.
fn values<'a>(rows: &'a Rows, label: &str) -> Vec<&'a str> {
    rows.iter().filter(|(name, value)| *name == label && !value.is_empty()).map(|(_, value)| value.as_str()).collect()
}
