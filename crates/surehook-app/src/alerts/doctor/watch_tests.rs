//! Shows whether the server can write in each watched directory, as its latest test found.

use surehook_core::model::alerts::problem::{Cause, Kind, Member, Problem};
use surehook_runtime::Database;
use surehook_store::repositories::watches::{self, Watch, WriteFailure, WriteTest};

use super::Finding;
use crate::AppError;
use crate::wording::shell_quote;

const CHECK: &str = "watch access";

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let mut findings = Vec::new();
    let all = watches::list(&database.session().await?).await?;
    for watch in &all {
        let path = watch.path.display();
        findings.push(match &watch.write_test {
            WriteTest::Passed => Finding::ok(CHECK, format!("the server can write in {path}")),
            WriteTest::Untested => Finding::ok(CHECK, format!("no server has tested {path} yet")),
            WriteTest::Failed(failure) => evaluate(database, watch, failure).await?,
        });
    }
    Ok(findings)
}

async fn evaluate(database: &Database, watch: &Watch, failure: &WriteFailure) -> Result<Finding, AppError> {
    let WriteFailure { cause, reason } = failure;
    let Watch { watch_id, path, .. } = watch;
    let name = shell_quote(path);
    let problem = match cause {
        // Discovery opens the alert.
        Cause::Missing => {
            return Ok(Finding::warn(
                CHECK,
                format!("the server {reason}"),
                "Check its volume, and the service's unit.",
            ));
        }
        // Known repositories are still captured, so this alert must not explain theirs.
        Cause::ReadOnly | Cause::PermissionDenied => {
            let details = format!("new repositories in {} send no webhooks: for the server, {reason}", path.display());
            let problem = Problem::new(Kind::WatchSkipped, format!("{watch_id}:write"), &name, details);
            problem.with_members([Member::new(watch_id, name)])
        }
        _ => {
            let details = format!("the repositories in {} send no webhooks: {reason}", path.display());
            let repositories = watches::member_names(database, *watch_id).await?;
            let members = repositories.into_iter().map(|(id, name)| Member::new(id, name));
            Problem::new(Kind::FilesInaccessible, watch_id, name, details).with_members(members)
        }
    };
    let advice = "Correct that. The server repeats its test every 20 s.";
    Ok(Finding::problem(problem.with_cause(*cause)).with_check(CHECK).with_advice(advice))
}
