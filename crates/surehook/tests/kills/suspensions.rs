//! Five kills in a row during one capture suspend it. A storm causes that once, and repairs every suspension as the
//! runbook says.

use crate::world::World;

/// The number of consecutive crashes that suspends a capture.
const CRASHES_MAX: u64 = 5;
const OPEN_ALERTS: &str = "alerts WHERE kind = 'capture_suspended' AND resolved_at IS NULL";

/// Leaves the marker of a crash loop, which random kills reach only on a slow machine. No server may be running.
pub(crate) async fn leave_crash_loop(world: &World, repository: &str) {
    let sql = "SELECT repository_id::text FROM repositories WHERE name = $1";
    let id: String = world.sql.query_one(sql, &[&repository]).await.unwrap().get(0);
    // The marker's length counts the crashes.
    let marker = std::fs::File::create(world.data().join(format!("repositories/.capture-{id}"))).unwrap();
    marker.set_len(CRASHES_MAX).unwrap();
}

pub(crate) async fn until_suspended(world: &World, repository: &str) {
    world.until("a suspended capture", &format!("SELECT count(*) FROM {OPEN_ALERTS} AND name = '{repository}'")).await;
}

/// Runs `repo confirm` for each repository that an alert names.
pub(crate) async fn confirm_suspended(world: &World) {
    for repository in suspended(world).await {
        let output = world.command(&world.database_url, &["repo", "confirm", &repository]).output().unwrap();
        if output.status.success() {
            println!("confirmed the suspended capture of {repository}");
            continue;
        }
        // A capture of the server can have ended the suspension in the meantime.
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!suspended(world).await.contains(&repository), "{error}");
    }
}

async fn suspended(world: &World) -> Vec<String> {
    let rows = world.sql.query(&format!("SELECT name FROM {OPEN_ALERTS}"), &[]).await.unwrap();
    rows.iter().map(|row| row.get(0)).collect()
}
