//! Checks that forge connections are listed on time, follow all their repositories, and receive their inbound hooks.

use surehook_core::model::alerts::problem::{Cause, Kind, Member, Problem};
use surehook_store::endpoints::build_policies;
use surehook_store::forges;
use surehook_store::forges::remotes::waits::{PUSH_WAITS, WaitingPush};

use super::Finding;
use super::overdue::{self, allow_catching_up};
use super::parts::{about, combine};
use crate::builds::sql::forge_statuses::{self, Undecided};
use crate::forges::{ForgeHealth, ForgeView, SkippedRepository, expiry_notice, lost_events};
use crate::wording::{abridged, count, list, when};
use crate::{App, AppError};

const NAMED_MAX: usize = 3;
const SILENT_NAMED_MAX: usize = 10;

pub(super) async fn check(app: &App) -> Result<Vec<Finding>, AppError> {
    let database = &app.database;
    let policies = build_policies::in_force(database).await?;
    let undecided = forge_statuses::undecided(database, &policies).await?;
    let session = database.session().await?;
    let all_late = overdue::late_pushes(&session, app.push_wait_max).await?;

    let mut findings = Vec::new();
    for forge in forges::list(&session).await? {
        let failure_persists = forge.failure_persists;
        let mut forge = ForgeView::read(&session, forge).await?;
        let followed = count(forge.repositories, "repository", "repositories");
        let summary = format!("{}: {followed} followed, {} gone", forge.name, forge.gone.len());

        let overdue = undecided.iter().find(|builds| builds.connection_id == forge.connection_id);
        if forge.paused {
            findings.extend(with_overdue_builds(None, &forge, overdue).map(Finding::problem));
            let name = &forge.name;
            let advice = format!("Resume it with: surehook forge set {name} --paused false");
            findings.push(Finding::warn("forges", format!("{} is paused", forge.name), advice));
            continue;
        }

        let late = Vec::from_iter(all_late.iter().filter(|push| push.connection_id == Some(forge.connection_id)));
        let mut failure = listing(&forge, failure_persists);
        if forge.failures == 0 || forge.last_error_cause == Cause::RateLimited {
            add_to_skipped(&mut forge, &late);
        } else if !late.is_empty() || overdue::awaits_listing(&session, forge.connection_id, app.push_wait_max).await? {
            failure = failure.map(|failure| with_late_pushes(failure, &late));
        }

        let is_only_late = forge.last_error.is_none() && overdue.is_none_or(|builds| builds.error.is_none());
        let reading = match with_overdue_builds(failure, &forge, overdue) {
            Some(problem) if is_only_late => Some(allow_catching_up(&session, problem).await?),
            reading => reading,
        };

        let (rejected, unreachable): (Vec<_>, Vec<_>) =
            reading.into_iter().chain(expiry(&forge)).partition(|problem| problem.kind == Kind::ForgeRejected);
        let lost = lost_events(&session, &forge).await?;
        forge.app_problems.retain(|problem| Some(problem) != lost.as_ref());
        let unsent = lost.map(|details| about(problem(Kind::ForgeHooksRejected, &forge, &details), "app"));
        let missing_hooks = combine(Vec::from_iter(hooks(&forge).into_iter().chain(unsent)));

        let problems = [combine(unreachable), combine(rejected), skipped(&forge), missing_hooks];
        if problems.iter().all(Option::is_none) && forge.app_problems.is_empty() {
            findings.push(Finding::ok("forges", summary));
        }
        findings.extend(forge.app_problems.iter().map(|problem| app_warning(&forge.name, problem)));
        findings.extend(problems.into_iter().flatten().map(Finding::problem));
    }
    Ok(findings)
}

/// It opens no alert, because the settings lose no event, or may be deliberate.
fn app_warning(name: &str, problem: &str) -> Finding {
    let advice = format!("Change the app's settings, then verify: surehook forge sync {name}");
    Finding::warn("forges", format!("{name}: {problem}"), advice)
}

fn problem(kind: Kind, forge: &ForgeView, details: &str) -> Problem {
    Problem::new(kind, forge.connection_id, &forge.name, format!("{}: {details}", forge.name))
}

fn listing(forge: &ForgeView, failure_persists: bool) -> Option<Problem> {
    if forge.status == ForgeHealth::Overdue {
        let details =
            format!("its listing is overdue; the last one finished {}", when(forge.last_listing_at, forge.as_of));
        return Some(problem(Kind::ForgeUnreachable, forge, &details).with_cause(Cause::Overdue));
    }
    let kind = if forge.status == ForgeHealth::Rejected { Kind::ForgeRejected } else { Kind::ForgeUnreachable };
    let mut details = forge.last_error.clone()?;
    if matches!(forge.last_error_cause, Cause::NotFound | Cause::Http(300..=399)) {
        // In the other order, the endpoints would miss the pushes that have waited.
        details += "; if the organization was renamed, add NAME/* to the scopes of its endpoints";
        let name = &forge.name;
        details += &format!(", and then run: surehook forge set {name} --org NAME");
    }
    if kind == Kind::ForgeRejected && forge.app_id.is_some() {
        let name = &forge.name;
        details += &format!("; replace a revoked key with: surehook forge set {name} --app-key-file FILE");
    }
    let failure = problem(kind, forge, &details).with_cause(forge.last_error_cause);
    Some(Problem { is_tentative: !failure_persists, ..failure })
}

/// Late pushes share the alert of a failing listing, and open it at once.
fn with_late_pushes(listing: Problem, late: &[&WaitingPush]) -> Problem {
    let names = Vec::from_iter(late.iter().map(|push| &push.name));
    let place = if late.is_empty() { String::new() } else { format!(" from {}", list(&names, 1)) };
    Problem { is_tentative: false, details: format!("{}; {PUSH_WAITS}{place}", listing.details), ..listing }
}

/// Lists their repositories first, in place of their failed polls.
fn add_to_skipped(forge: &mut ForgeView, late: &[&WaitingPush]) {
    let mut skipped = Vec::from_iter(late.iter().map(|push| SkippedRepository {
        name: push.name.clone(),
        reason: format!("{PUSH_WAITS}: {}", push.error),
        is_persistent: true,
        awaits_confirmation: false,
        cause: push.error.cause(),
    }));
    skipped.extend(forge.skipped.drain(..).filter(|other| late.iter().all(|push| push.name != other.name)));
    forge.skipped = skipped;
}

/// Once the token has expired, the rejected listing names the cause.
fn expiry(forge: &ForgeView) -> Option<Problem> {
    let notice = expiry_notice(forge.token_expires_at, forge.as_of)?;
    let cause =
        if forge.token_expires_at > Some(forge.as_of) { Cause::CredentialsExpiring } else { Cause::Unspecified };
    Some(about(problem(Kind::ForgeRejected, forge, &notice).with_cause(cause), "token"))
}

/// Builds that cannot be decided share the alert of a failing listing, and open it at once.
fn with_overdue_builds(listing: Option<Problem>, forge: &ForgeView, overdue: Option<&Undecided>) -> Option<Problem> {
    let Some(Undecided { builds, repository, is_rejected, error, cause, rejected_repositories, .. }) = overdue else {
        return listing;
    };
    let unknown = format!(
        "the state of {} is unknown, such as one of {repository}",
        count(*builds, "overdue build", "overdue builds")
    );
    Some(match listing {
        Some(listing) => Problem { is_tentative: false, details: format!("{}; {unknown}", listing.details), ..listing },
        None => {
            let kind = if *is_rejected { Kind::ForgeRejected } else { Kind::ForgeUnreachable };
            let error = error.as_deref().unwrap_or("the reads are behind schedule");
            problem(kind, forge, &format!("cannot read commit statuses, so {unknown}: {error}"))
                .with_cause(*cause)
                .with_members(rejected_repositories.iter().map(|name| Member::new(name, name)))
        }
    })
}

/// While the listing fails, its own problem explains the failed polls.
fn skipped(forge: &ForgeView) -> Option<Problem> {
    let mut skipped =
        Vec::from_iter(forge.skipped.iter().filter(|skipped| skipped.is_persistent || forge.failures == 0));
    skipped.sort_by_key(|skipped| !skipped.is_persistent);
    let mut parts = Vec::new();
    let mut members = Vec::from_iter(skipped.iter().map(|skipped| skipped_member(forge, skipped)));
    if forge.missing > 0 {
        parts.push(format!("the forge no longer lists {} of the followed repositories", forge.missing));
        members.push(Member { cause: Cause::NotVisible, ..Member::new(forge.connection_id, &forge.name) });
    }
    parts.extend(abridged(skipped.iter().map(|skipped| format!("{} ({})", skipped.name, skipped.reason)), NAMED_MAX));
    let is_tentative = forge.missing == 0 && !skipped.iter().any(|skipped| skipped.is_persistent);
    let incomplete = problem(Kind::ForgeIncomplete, forge, &parts.join("; ")).with_members(members);
    (!parts.is_empty()).then_some(Problem { is_tentative, ..incomplete })
}

/// It is identified by its name, because a repository that cannot be followed has no id.
fn skipped_member(forge: &ForgeView, skipped: &SkippedRepository) -> Member {
    let SkippedRepository { name, reason, is_persistent, cause, .. } = skipped;
    let details = Some(format!("{}: {name} ({reason})", forge.name));
    Member { cause: *cause, is_tentative: !is_persistent, details, ..Member::new(name, name) }
}

fn hooks(forge: &ForgeView) -> Option<Problem> {
    let details = match &forge.hook_error {
        Some(error) => format!("inbound webhooks are rejected: {error}"),
        None if forge.silent.is_empty() => return None,
        None => {
            let names = abridged(&forge.silent, SILENT_NAMED_MAX);
            format!("the forge's webhook is silent: it has not reported the latest changes in {}", names.join(", "))
        }
    };
    // Rejected webhooks make repositories silent too. They have no cause of their own, so a repair does not page.
    let mut members = Vec::from_iter(forge.silent.iter().map(|name| Member::new(name, name)));
    let mut cause = Cause::Unspecified;
    if forge.hook_error.is_some() {
        members.insert(0, Member::new(forge.connection_id, &forge.name));
        cause = Cause::CredentialsRejected;
    }
    Some(problem(Kind::ForgeHooksRejected, forge, &details).with_cause(cause).with_members(members))
}
