//! `forge add --check-builds`: adds the endpoint that only alerts, and checks the existing builds.

use surehook_app::endpoints::alert_only;
use surehook_app::forges::{ForgeView, SavedForge};
use surehook_app::{ErrorCode, WithWarnings};

use super::fetches::{UnprintedChange, WaitArgs};
use super::text;
use crate::cli::client::Client;
use crate::cli::commands::set_up::endpoint::print_with_required_check;
use crate::cli::output::{CliError, Out, warn};

pub(super) async fn watch_and_check(
    client: Client<'_>,
    saved: WithWarnings<SavedForge>,
    wait: WaitArgs,
    out: Out,
) -> Result<(), CliError> {
    let ForgeView { name, kind, org, .. } = &saved.value.forge;
    let request = alert_only::request(name, *kind, org);
    let endpoint = request.name.clone();
    let mut change = UnprintedChange { saved, out, text: text::added, is_interrupted: true };

    // Before the check, so that an interrupted command leaves the builds watched.
    match client.create_endpoint(request).await {
        Ok(created) => {
            change.text = text::added_with_endpoint;
            change.saved.warnings.extend(created.detail.warnings);
        }
        // Removing a connection keeps its endpoint.
        Err(error) if error.code == ErrorCode::NameTaken => {
            change.text = text::connected;
            warn(&format!(
                "Endpoint {endpoint} already exists, and keeps its settings: surehook endpoint show {endpoint}"
            ));
        }
        Err(error) => return Err(error.into()),
    }

    // JSON is one document, which programs expect to describe the connection after the wait.
    if out.is_json() {
        wait.wait_for_change(client, &mut change.saved).await;
    }

    // The findings come first. An interruption still prints the secret.
    let printed = print_with_required_check(client, &endpoint, &change.saved.value, "", out).await;
    change.is_interrupted = false;
    if !out.is_json() {
        out.one(&change.saved.value, || format!("\n{}", (change.text)(&change.saved.value)))?;
    }
    print_warnings(&mut change.saved);
    printed?;

    if !out.is_json() {
        // A running server has been fetching during the check.
        if let Ok(current) = client.show_forge(&change.saved.value.forge.name).await {
            change.saved.value.forge = current;
        }
        if change.saved.value.forge.pending > 0 {
            eprintln!("\nThe check has ended. The server fetches the repositories even if you interrupt this command.");
        }
        wait.wait_for_change(client, &mut change.saved).await;
        print_warnings(&mut change.saved);
    }
    Ok(())
}

fn print_warnings(saved: &mut WithWarnings<SavedForge>) {
    for warning in saved.warnings.drain(..) {
        warn(&warning.to_string());
    }
}
