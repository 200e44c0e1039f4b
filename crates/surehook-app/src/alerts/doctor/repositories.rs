//! Checks what the database knows about repositories that send no webhooks.

use surehook_core::model::alerts::problem::{DATABASE_SUBJECT, Kind, Member, Problem};
use surehook_core::text::text;
use surehook_runtime::Database;
use surehook_store::installation::leases::{self, Standby};
use surehook_store::installation::rewinds::{self, RecordedRepository};
use surehook_store::installation::{self, UnservedStorage, storages};
use surehook_store::repositories::evidence::{self, HeldRefs};
use surehook_store::repositories::lookup::{self, Unfinished};
use surehook_store::repositories::watches::{self, Watch};

use super::{Finding, Purpose};
use crate::AppError;
use crate::wording::{abridged, count, shell_quote};

const SKIPPED_NAMED_MAX: usize = 10;
const MISSING_NAMED_MAX: usize = 20;

pub(super) async fn check(database: &Database, purpose: Purpose) -> Result<Vec<Finding>, AppError> {
    let mut problems = Vec::from_iter(installation::unserved_storages(database).await?.into_iter().map(unserved));
    for Unfinished { name, state } in lookup::unfinished_repositories(database).await? {
        let details = format!("{name} has been in the state {state} for over 10 minutes");
        problems.push(Problem::new(Kind::RepositoryUnfinished, &name, &name, details));
    }
    problems.extend(watches::list(&database.session().await?).await?.iter().filter_map(skipped));
    problems.extend(evidence::held(&database.session().await?).await?.into_iter().map(held));
    problems.extend(rewinds::unsettled(database).await?.as_deref().map(rewound));
    let mut findings = if purpose == Purpose::Report { notes(database).await? } else { Vec::new() };
    findings.extend(problems.into_iter().map(Finding::problem));
    Ok(findings)
}

/// The findings that need no alert.
async fn notes(database: &Database) -> Result<Vec<Finding>, AppError> {
    let copy = super::copies::check(database).await?;
    let standbys = leases::standbys(database).await?.into_iter().map(standby);
    let lost = lost(&storages::lost_repositories(database).await?);
    Ok(standbys.chain(copy).chain(lost).collect())
}

fn rewound(missing: &[RecordedRepository]) -> Problem {
    let mut details = "the database went back in time, and lacks the changes that were made since".to_owned();
    let describe = |repository: &RecordedRepository| match &repository.path {
        Some(path) => format!("{} (watched at {path})", repository.name),
        None => repository.name.clone(),
    };
    let named = abridged(missing.iter().map(describe), MISSING_NAMED_MAX);
    if !named.is_empty() {
        details += &format!("; it no longer knows these repositories, which send no webhooks: {}", named.join(", "));
    }
    let members = missing.iter().map(|repository| Member::new(&repository.name, &repository.name));
    let database = Member::new(DATABASE_SUBJECT, DATABASE_SUBJECT);
    Problem::new(Kind::DatabaseRewound, DATABASE_SUBJECT, "", details)
        .with_members([database].into_iter().chain(members))
}

fn standby(Standby { node, active_node }: Standby) -> Finding {
    Finding::ok("standby", format!("{node} is a standby for the active server {active_node}"))
}

fn held(HeldRefs { repository_id, name, count: refs, example }: HeldRefs) -> Problem {
    let member = Member { failures: refs.unsigned_abs(), ..Member::new(repository_id, &name) };
    let refs = count(refs, "ref", "refs");
    let example = text(&example);
    let details =
        format!("{refs} appeared in {name} without evidence of a push and sent no webhooks, including {example}");
    Problem::new(Kind::RefsHeld, repository_id, &name, details).with_members([member])
}

/// An operator has forgotten their storage and every push to them fails, so this needs no alert.
fn lost(names: &[String]) -> Option<Finding> {
    let size = count(names.len(), "repository is", "repositories are");
    let found = format!("{size} lost with a forgotten storage, including {}", names.first()?);
    Some(Finding::warn("repositories", found, "Delete them, or run: surehook repo restore --all --from BACKUP"))
}

fn unserved(UnservedStorage { storage_id, node, example, repositories }: UnservedStorage) -> Problem {
    let size = count(repositories, "repository", "repositories");
    let details = format!("no server is known to host {example}, which is in a data directory with {size} on {node}");
    Problem::new(Kind::StorageUnserved, storage_id, node, details)
}

/// One cause often affects many repositories of a forge, so a watch has one alert.
fn skipped(watch: &Watch) -> Option<Problem> {
    let skipped = &watch.status.skipped;
    let members = Vec::from_iter(skipped.iter().map(|(path, reason)| Member {
        details: Some(format!("{path} sends no webhooks: {reason}")),
        ..Member::new(path, path)
    }));
    let lines = abridged(members.iter().flat_map(|member| &member.details), SKIPPED_NAMED_MAX);
    let name = shell_quote(&watch.path);
    (!lines.is_empty())
        .then(|| Problem::new(Kind::WatchSkipped, watch.watch_id, name, lines.join("; ")).with_members(members))
}
