//! `surehook endpoint remove --purge`: removes an endpoint, and waits until its data is erased.

use surehook_app::endpoints::StartedPurge;
use surehook_app::jobs::JobView;

use crate::cli::CliError;
use crate::cli::client::Client;
use crate::cli::job::follow;
use crate::cli::output::{Out, count};

pub(super) async fn run(client: Client<'_>, name: &str, out: Out) -> Result<(), CliError> {
    let mut removed = client.purge_endpoint(name).await?;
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
