//! `surehook endpoint remove --purge`: erases the data of an endpoint or of an owner.

use surehook_app::endpoints::StartedPurge;
use surehook_app::jobs::JobView;

use crate::cli::client::Client;
use crate::cli::commands::history::job::follow;
use crate::cli::output::{CliError, Out, count, warn};

pub(super) async fn run(client: Client<'_>, name: &str, out: Out) -> Result<(), CliError> {
    let mut removed = client.purge_endpoint(name).await?;
    removed.warning.as_deref().into_iter().for_each(warn);
    let Some(purge) = &mut removed.purge else {
        return Err(CliError::new("The server has removed the endpoint, but started no purge.", "Upgrade the server."));
    };
    if !out.is_json() {
        let cancelled = count(removed.cancelled, "pending delivery", "pending deliveries");
        out.one(&(), || format!("Removed endpoint {name} and cancelled {cancelled}.\n{}", plan_text(purge)))?;
    }
    let job = follow(client, &purge.started.job, out).await?;
    let text = finished_text(&job);
    purge.started.job = job;
    out.one(&removed, || text)
}

/// Does not wait for the purge, which lasts for as long as another endpoint awaits an event of the owner.
pub(super) async fn erase_owner(client: Client<'_>, owner: &str, out: Out) -> Result<(), CliError> {
    let erased = client.erase_owner(owner).await?;
    erased.warnings.iter().map(String::as_str).for_each(warn);
    let condition = if erased.purge.workers == 0 { " once a worker runs" } else { "" };
    let endpoints = count(erased.endpoints, "endpoint", "endpoints");
    let tokens = count(erased.tokens, "token", "tokens");
    let job_id = erased.purge.job.job_id;
    out.one(&erased, || {
        format!(
            "Removed {endpoints} and revoked {tokens} of {owner}.\n\
             A job erases the log and the payloads{condition}. Check it with: surehook job show {job_id}"
        )
    })
}

fn plan_text(StartedPurge { started, erases, keeps }: &StartedPurge) -> String {
    format!("Job {} erases:\n  {}\nIt keeps:\n  {}", started.job.job_id, erases.join("\n  "), keeps.join("\n  "))
}

fn finished_text(job: &JobView) -> String {
    let mut lines =
        vec![format!("The purge is done, and has erased {}.", count(job.items_done, "payload", "payloads"))];
    for (reason, items) in &job.skipped {
        lines.push(format!("Kept {}: {}.", count(*items, "payload", "payloads"), reason.replace('_', " ")));
    }
    lines.join("\n")
}
