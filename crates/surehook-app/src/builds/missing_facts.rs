//! Gathers the facts about a missing build: whose change it is, and why it is missing. Core's `alerts/message` has the
//! words for them.

use surehook_core::model::alerts::builds::{
    AlertedBuild, BuildLinks, BuildResult, CiResponse, EarlierBuild, MissCause, MissDiagnosis, WebhookOutcome,
};
use surehook_core::model::builds::{CiKind, ContextGlob, LabeledFacts, Policy, Report, UpdateClass};
use surehook_core::model::pushes::payload::PushEvent;
use surehook_core::model::wording::truncate;
use surehook_forge::hooks::PullRequestHeading;
use surehook_outbox::Database;
use surehook_outbox::internal::bodies::inspect_payloads;
use surehook_outbox::internal::endpoints::{BuildDeadline, SendMode};
use surehook_outbox::model::target::NATIVE;
use surehook_outbox::store::operate;
use surehook_store::builds::expected::{self, ExpectedBuild};
use surehook_store::builds::{facts, forge_statuses, missing};
use url::Url;

use super::statuses::plain;
use super::{built_elsewhere, former_name, offers_remembering, read_labeled, without_ci};
use crate::AppError;
use crate::diagnosis::attempts::has_delivered;
use crate::lookup::links;
use crate::views::mask::{self, Mask};

const TITLE_CHARS_MAX: usize = 100;
const NAME_CHARS_MAX: usize = 100;
const EXCERPT_CHARS_MAX: usize = 120;
const URL_CHARS_MAX: usize = 1_000;
/// The accounts of the tokens that workflows get.
const WORKFLOW_ACCOUNTS: [&str; 3] = ["github-actions[bot]", "gitea-actions", "forgejo-actions"];

/// A missing build, with the facts that its event has.
pub(crate) struct MissingBuild<'a> {
    pub(crate) alerted: AlertedBuild,
    build: &'a ExpectedBuild,
    deadline: &'a BuildDeadline,
    home_page: Option<Url>,
    /// The pusher, or the sender of a pull request's webhook. If a poll has found the push, its committer.
    actor: Option<String>,
}

impl<'a> MissingBuild<'a> {
    /// Takes two queries.
    pub(crate) async fn read(
        database: &Database,
        deadline: &'a BuildDeadline,
        build: &'a ExpectedBuild,
    ) -> Result<Self, AppError> {
        let push = &build.push;
        let home_page = links::home_pages_in(database, &[push.repository_id]).await?.remove(&push.repository_id);
        let commit_url = home_page.as_ref().map(|page| links::commit_url(page, &push.commit_sha));

        let alerted = AlertedBuild {
            event_id: push.event_id,
            delivery_id: build.delivery_id,
            endpoint_id: deadline.endpoint_id,
            endpoint: deadline.name.clone(),
            repository_id: push.repository_id,
            repository: build.repository.clone(),
            ref_name: push.ref_name.clone(),
            commit: push.commit_sha.clone(),
            pushed_at: push.pushed_at,
            links: BuildLinks { commit: commit_url, ..BuildLinks::default() },
            result: if build.expectation.started_at.is_some() { BuildResult::Stuck } else { BuildResult::Missing },
            ..AlertedBuild::default()
        };
        let mut this = Self { alerted, build, deadline, home_page, actor: None };
        inspect_payloads(database, &[push.event_id], |_, event| this.read_change(event.payload)).await?;
        Ok(this)
    }

    /// Also adds the status that shows the cause. Only an administrator gets the body of the CI server's response,
    /// errors and the endpoint's scopes.
    pub(crate) async fn diagnose(
        &mut self,
        database: &Database,
        is_for_admin: bool,
    ) -> Result<MissDiagnosis, AppError> {
        let Self { build, deadline, .. } = *self;
        let labeled = read_labeled(database, &[&build.push], deadline).await?;
        let mut precedent = self.precedent(database, &labeled).await?;

        let usual_context = precedent.as_mut().and_then(|earlier| earlier.context.as_mut());
        let report = self.ci_report(database, usual_context.as_deref().map(String::as_str)).await?;
        let ci = report.as_ref().map(Report::ci_kind).or(usual_context.as_deref().map(|name| CiKind::named_in(name)));
        // A stored precedent has its context in lowercase.
        if let Some((context, report)) = usual_context.zip(report).filter(|(usual, report)| has_context(report, usual))
        {
            *context = report.status.context;
        }

        let mut notes = Box::pin(self.notes(database, precedent.is_some(), is_for_admin)).await?;
        if let Some(other) = labeled.coverage(&build.push).assumed_for {
            notes.push(format!("The commit's build names no ref, so it is assumed to be that of {other}"));
        }

        Ok(MissDiagnosis {
            cause: self.cause(database, &labeled, ci).await?,
            webhook: self.webhook_outcome(database, is_for_admin).await?,
            ci: ci.unwrap_or(CiKind::External),
            notes,
            precedent,
            is_outdated: forge_statuses::later_commits(database, &build.push)
                .await?
                .first()
                .is_some_and(|newest| *newest != build.push.commit_sha),
            has_url: deadline.has_url,
            can_be_remembered: offers_remembering(build, deadline),
        })
    }

    fn read_change(&mut self, payload: &[u8]) {
        let name = |text: &str| truncate(&plain(text), NAME_CHARS_MAX);
        let title = |text: &str| truncate(&Mask::Hide.text(&plain(text)), TITLE_CHARS_MAX);
        let alerted = &mut self.alerted;

        if self.build.push.is_pull_request() {
            let heading = PullRequestHeading::read(payload);
            let url = heading.url.as_deref().and_then(links::web_url).map(String::from);
            alerted.links.pull_request = url.filter(|url| url.len() <= URL_CHARS_MAX);
            alerted.title = heading.title.as_deref().map(title);
            alerted.author = heading.author.as_deref().map(name);
            self.actor = heading.sender;
        } else if let Ok(PushEvent { head_commit: Some(commit), pusher, .. }) = serde_json::from_slice(payload) {
            alerted.title = Some(title(commit.title()));
            alerted.author = Some(name(&commit.author.name));
            alerted.email = commit.author.email.as_deref().map(name);
            self.actor = Some(pusher.unwrap_or(commit.committer).name);
        }
    }

    /// `ci` is `None` if no CI server has reported lately.
    async fn cause(
        &mut self,
        database: &Database,
        labeled: &LabeledFacts,
        ci: Option<CiKind>,
    ) -> Result<MissCause, AppError> {
        let Self { build, deadline, .. } = *self;
        let push = &build.push;
        if build.expectation.started_at.is_some() {
            if let Some(status) = labeled.coverage(push).status {
                self.alerted.set_status(status, status.link_from(self.home_page.as_ref()));
            }
            return Ok(MissCause::Stuck);
        }

        let absent = labeled.absent_workflows(&labeled.facts.update(push));
        if !absent.is_empty() {
            return Ok(MissCause::AbsentWorkflows(absent.into_iter().map(String::from).collect()));
        }

        let bystanders = labeled.bystanders(push);
        let failed = bystanders.iter().rev().find_map(|report| Some((&report.status, report.origin.start_failure?)));
        if let Some((status, failure)) = failed {
            self.alerted.set_status(status, status.link_from(self.home_page.as_ref()));
            return Ok(MissCause::StartFailure(failure));
        }
        if missing::has_conflict(database, build).await? {
            return Ok(MissCause::Conflict);
        }
        // Another CI server gets the webhook of such an update as usual.
        let account = self.actor.as_deref().filter(|actor| WORKFLOW_ACCOUNTS.contains(actor));
        if let (Some(account), None | Some(CiKind::Actions), false) = (account, ci, build.is_sent) {
            return Ok(MissCause::WorkflowToken(account.to_owned()));
        }

        let unrecognized = labeled.unrecognized_contexts(push);
        if !unrecognized.is_empty() {
            return Ok(MissCause::UnrecognizedContexts(unrecognized));
        }
        if let Some(report) = bystanders.last() {
            return Ok(MissCause::Bystander(report.status.context.clone()));
        }
        Ok(cause_of_contexts(&deadline.context, expected::contexts(database, push).await?))
    }

    /// With `usual`, a build is missing only if it has a precedent, although its builds may have expired.
    async fn precedent(&self, database: &Database, labeled: &LabeledFacts) -> Result<Option<EarlierBuild>, AppError> {
        let mut earlier = missing::earlier_build(database, self.build).await?;
        if let Some(precedents) = &labeled.precedents {
            let class = labeled.facts.update(&self.build.push).class;
            let is_of_same_ref = matches!(class, UpdateClass::DefaultBranch(_));
            let known = earlier.get_or_insert(EarlierBuild { context: None, is_of_same_ref });
            known.context = known.context.take().or_else(|| precedents.context_for(&class).map(String::from));
        }
        Ok(earlier)
    }

    /// A recent status of the CI server that has built the precedent, or else of any CI server.
    async fn ci_report(&self, database: &Database, usual_context: Option<&str>) -> Result<Option<Report>, AppError> {
        let glob = Policy::of(self.deadline).glob();
        let mut latest = facts::latest_statuses(database, self.build.push.repository_id).await?;
        latest.retain(|report| glob.matches(&report.status.context));

        let is_usual = |report: &&Report| usual_context.is_some_and(|usual| has_context(report, usual));
        Ok(latest.iter().find(is_usual).or_else(|| latest.iter().find(|report| report.is_recognized())).cloned())
    }

    async fn webhook_outcome(&self, database: &Database, quotes_body: bool) -> Result<WebhookOutcome, AppError> {
        let build = self.build;
        if !build.is_sent {
            return Ok(match self.deadline.send {
                _ if build.rescue_obstacle.is_some() => WebhookOutcome::Withheld(build.rescue_obstacle),
                _ if build.rescued_at.is_some() => WebhookOutcome::Undelivered,
                SendMode::Never => WebhookOutcome::NeverSent,
                _ if build.expectation.started_at.is_some() => WebhookOutcome::Unneeded,
                SendMode::IfMissing | SendMode::Always => WebhookOutcome::Withheld(None),
            });
        }

        let attempt = operate::attempts(database, build.delivery_id).await?.into_iter().rev().find(has_delivered);
        Ok(WebhookOutcome::Delivered(attempt.and_then(|attempt| {
            let body = attempt.response_body.filter(|_| quotes_body).unwrap_or_default();
            let excerpt = truncate(&mask::response(&body), EXCERPT_CHARS_MAX);
            Some(CiResponse { status: attempt.status_code?, excerpt, is_to_rescue: build.rescued_at.is_some() })
        })))
    }

    async fn notes(&self, database: &Database, is_usual: bool, is_for_admin: bool) -> Result<Vec<String>, AppError> {
        let Self { build, deadline, .. } = *self;
        let mut notes = Vec::new();
        if let Some(former) = former_name(database, build).await?.filter(|_| deadline.has_url) {
            let advice = if build.push.is_pull_request() || deadline.format == NATIVE {
                "A redelivery keeps the old name, so push another commit or start the build in the CI server"
            } else {
                "A redelivery has the new name"
            };
            notes.push(format!("The repository was named {former} then. {advice}"));
        }
        if build.interruptions > 0 {
            let interrupted = if build.is_on_forge { "surehook or the forge" } else { "surehook" };
            notes.push(format!("Meanwhile {interrupted} was interrupted, and the CI server may not retry a status"));
        }

        if is_for_admin {
            notes.extend(build.forge_error.as_ref().map(|error| format!("Note that {error}")));
            notes.extend(without_ci::advice(database, build).await?);
            // A tag's commit has usually been built before, so a CI server that builds tags builds commits twice.
            if !(is_usual && build.push.ref_name.starts_with("refs/tags/")) {
                notes.extend(Box::pin(built_elsewhere::advice(database, deadline, build)).await?);
            }
        }
        Ok(notes)
    }
}

fn has_context(report: &Report, context: &str) -> bool {
    report.status.context.eq_ignore_ascii_case(context)
}

/// `contexts` were reported for the commit. Any that match `glob` belong to another push or pull request.
fn cause_of_contexts(glob: &str, mut contexts: Vec<String>) -> MissCause {
    if contexts.is_empty() {
        return MissCause::Unreported;
    }

    let glob = ContextGlob::parse(glob).ok();
    contexts.retain(|context| !glob.as_ref().is_some_and(|glob| glob.matches(context)));
    if contexts.is_empty() { MissCause::OtherRefBuilt } else { MissCause::UnmatchedContexts(contexts) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_contexts_speak_against_the_glob() {
        for (contexts, expected) in [
            (&[][..], MissCause::Unreported),
            (&["CI/test"], MissCause::OtherRefBuilt),
            (&["ci/test", "lint"], MissCause::UnmatchedContexts(vec!["lint".into()])),
        ] {
            assert_eq!(cause_of_contexts("ci/*", contexts.iter().map(ToString::to_string).collect()), expected);
        }
    }
}
