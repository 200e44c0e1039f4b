//! Gathers the facts about a missing build: whose change it is, and why it is missing. Core's `alerts/message` has the
//! words for them.

use surehook_core::model::alerts::builds::{
    AlertedBuild, BuildLinks, BuildResult, EarlierBuild, MissCause, MissDiagnosis,
};
use surehook_core::model::builds::pull_request::number_in;
use surehook_core::model::builds::status::CommitStatus;
use surehook_core::model::builds::{
    BuildPolicy, CiKind, ContextGlob, LabeledFacts, Report, UpdateClass, WORKFLOW_ACCOUNTS,
};
use surehook_core::model::outcome::missed::{CiResponse, UnsentFacts, WebhookOutcome};
use surehook_core::model::pushes::payload::PushEvent;
use surehook_core::model::wording::truncate;
use surehook_forge::Profile;
use surehook_forge::hooks::PullRequestHeading;
use surehook_outbox::model::endpoint::NATIVE;
use surehook_outbox::model::purpose::Duty;
use surehook_outbox::store::operate;
use surehook_outbox::store::operate::bodies::inspect_payloads;
use surehook_runtime::Database;
use surehook_store::forges;
use url::Url;

use super::sql::expected::{self, ExpectedBuild};
use super::sql::{facts, forge_statuses, missing};
use super::statuses::plain;
use super::{advice, former_name, offers_remembering, read_labeled};
use crate::AppError;
use crate::lookup::links;
use crate::views::mask::{self, Mask};

const TITLE_CHARS_MAX: usize = 100;
const NAME_CHARS_MAX: usize = 100;
const EXCERPT_CHARS_MAX: usize = 120;
const URL_CHARS_MAX: usize = 1_000;

/// A missing build, with the facts that its event has.
pub(crate) struct MissingBuild<'a> {
    pub(crate) alerted: AlertedBuild,
    build: &'a ExpectedBuild,
    policy: &'a BuildPolicy,
    home_page: Option<Url>,
    /// That of the forge connection which follows the repository.
    profile: Option<&'static Profile>,
    /// The pusher, or the sender of a pull request's webhook. If a poll has found the push, its committer.
    actor: Option<String>,
}

impl<'a> MissingBuild<'a> {
    /// Reads builds of one repository, in three queries.
    pub(crate) async fn read(
        database: &Database,
        policy: &'a BuildPolicy,
        builds: &[&'a ExpectedBuild],
    ) -> Result<Vec<Self>, AppError> {
        let Some(first) = builds.first() else { return Ok(Vec::new()) };
        let repository_id = first.push.repository_id;
        let home_page = links::home_pages_in(database, &[repository_id]).await?.remove(&repository_id);
        let forge = forges::of_repository(&database.session().await?, repository_id).await?;
        let profile = forge.map(|(forge, _)| Profile::of(forge.settings.kind));
        let mut read = Vec::from_iter(builds.iter().map(|build| Self::new(policy, build, home_page.clone(), profile)));

        let event_ids = Vec::from_iter(builds.iter().map(|build| build.push.event_id));
        inspect_payloads(database, &event_ids, |event_id, event| {
            for missing in read.iter_mut().filter(|missing| missing.alerted.event_id == event_id) {
                missing.read_change(event.payload);
            }
        })
        .await?;

        for missing in &mut read {
            missing.link_to_forge();
        }
        Ok(read)
    }

    fn new(
        policy: &'a BuildPolicy,
        build: &'a ExpectedBuild,
        home_page: Option<Url>,
        profile: Option<&'static Profile>,
    ) -> Self {
        let push = &build.push;
        let commit_url = home_page.as_ref().map(|page| links::commit_url(page, &push.commit_sha));
        let alerted = AlertedBuild {
            event_id: push.event_id,
            delivery_id: build.delivery_id,
            endpoint_id: policy.endpoint_id,
            endpoint: policy.endpoint_name.clone(),
            repository_id: push.repository_id,
            repository: build.repository.clone(),
            ref_name: push.ref_name.clone(),
            commit: push.commit_sha.clone(),
            pushed_at: push.pushed_at,
            links: BuildLinks { commit: commit_url, ..BuildLinks::default() },
            result: if build.expectation.started_at.is_some() { BuildResult::Stuck } else { BuildResult::Missing },
            ..AlertedBuild::default()
        };
        Self { alerted, build, policy, home_page, profile, actor: None }
    }

    /// Also adds the status that shows the cause. Only an administrator gets the body of the CI server's response,
    /// errors and the endpoint's scopes.
    pub(crate) async fn diagnose(
        &mut self,
        database: &Database,
        is_for_admin: bool,
    ) -> Result<MissDiagnosis, AppError> {
        let Self { build, policy, .. } = *self;
        let labeled = read_labeled(database, &[&build.push], policy).await?;
        let mut precedent = self.precedent(database, &labeled).await?;
        let ci = self.name_ci(database, &labeled, precedent.as_mut()).await?;

        let mut notes = Box::pin(self.notes(database, precedent.is_some(), is_for_admin)).await?;
        if let Some(other) = labeled.coverage(&build.push).assumed_for {
            notes.push(format!("The commit's build names no ref, so it is assumed to be that of {other}"));
        }

        let has_higher_tag = super::rescue::has_higher_tag(&database.session().await?, build).await?;
        Ok(MissDiagnosis {
            has_higher_tag,
            cause: self.cause(database, &labeled, ci).await?,
            webhook: self.webhook_outcome(database, is_for_admin).await?,
            ci: ci.unwrap_or(CiKind::External),
            deliveries_page: self.profile.map(|profile| profile.hooks.deliveries_page),
            notes,
            precedent,
            is_outdated: forge_statuses::later_commits(database, &build.push)
                .await?
                .first()
                .is_some_and(|newest| *newest != build.push.commit_sha),
            has_url: policy.has_url,
            can_be_remembered: offers_remembering(build, policy),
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

    /// The link in a pull request's event is replaced, because it can have the address at which surehook reads the API.
    fn link_to_forge(&mut self) {
        let (Some(home_page), Some(profile)) = (&self.home_page, self.profile) else { return };
        let home_page = home_page.as_str().trim_end_matches('/');
        let links = &mut self.alerted.links;
        links.webhooks = Some(format!("{home_page}/{}", profile.hooks.settings_path));
        if let Some(number) = number_in(&self.build.push.ref_name) {
            links.pull_request = Some(format!("{home_page}/{}/{number}", profile.pull_request_path));
        }
    }

    /// A status without a link, as that of a job on GitLab, gets the link of its pipeline.
    fn show_status(&mut self, labeled: &LabeledFacts, status: &CommitStatus) {
        let link_of = |status: &CommitStatus| status.link_from(self.home_page.as_ref());
        let reports = labeled.facts.statuses.get(&status.sha).map_or(&[][..], Vec::as_slice);
        let own = reports.iter().find(|report| report.status.status_id == status.status_id);
        let suite_id = own.and_then(|report| report.origin.suite_id);

        let is_its_pipeline =
            |report: &&Report| report.ci_kind() == CiKind::Pipelines && report.origin.suite_id == suite_id;
        let link = link_of(status).or_else(|| link_of(&reports.iter().find(is_its_pipeline)?.status));
        self.alerted.set_status(status, link);
    }

    /// `ci` is `None` if no CI server has reported lately.
    async fn cause(
        &mut self,
        database: &Database,
        labeled: &LabeledFacts,
        ci: Option<CiKind>,
    ) -> Result<MissCause, AppError> {
        let Self { build, policy, .. } = *self;
        let push = &build.push;
        if build.expectation.started_at.is_some() {
            if let Some(status) = labeled.coverage(push).status {
                self.show_status(labeled, status);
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
            self.show_status(labeled, status);
            return Ok(MissCause::StartFailure(failure));
        }
        // GitLab builds the head if it cannot build the merge.
        if build.has_conflict && ci != Some(CiKind::Pipelines) {
            return Ok(MissCause::Conflict);
        }
        // A webhook can start a workflow in other ways.
        if build.is_untriggered && !build.is_sent {
            return Ok(MissCause::Untriggered);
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
        let has_build = labeled.all_counted().any(|report| report.status.sha == push.commit_sha);
        Ok(cause_of_contexts(policy.context(), expected::contexts(database, push).await?, has_build))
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

    /// Gives the precedent the context of its CI server. Returns the kind of that server, or else of any that has
    /// reported lately.
    async fn name_ci(
        &self,
        database: &Database,
        labeled: &LabeledFacts,
        precedent: Option<&mut EarlierBuild>,
    ) -> Result<Option<CiKind>, AppError> {
        let glob = self.policy.glob();
        let mut latest = facts::latest_statuses(database, self.build.push.repository_id).await?;
        latest.retain(|report| glob.matches(&report.status.context));
        let any_kind = latest.iter().find(|report| report.is_recognized()).map(Report::ci_kind);

        let Some(precedent) = precedent else { return Ok(any_kind) };
        let Some(context) = precedent.context.as_deref() else { return Ok(any_kind) };
        // A stored precedent has its context in lowercase.
        let Some(report) = latest.iter().find(|report| report.status.context.eq_ignore_ascii_case(context)) else {
            return Ok(any_kind.or(Some(CiKind::named_in(context))));
        };

        // The last status decides an earlier build, and that can be a bot's.
        let update = labeled.facts.update(&self.build.push);
        let of_ci = if labeled.is_by_other_service(&update, report) {
            latest.iter().find(|report| labeled.is_by_ci_for(&update, report))
        } else {
            Some(report)
        };
        precedent.context = of_ci.map(|report| report.status.context.clone());
        Ok(of_ci.map(Report::ci_kind).or(any_kind))
    }

    async fn webhook_outcome(&self, database: &Database, quotes_body: bool) -> Result<WebhookOutcome, AppError> {
        let build = self.build;
        if !build.is_sent {
            return Ok(WebhookOutcome::decide_unsent(&UnsentFacts {
                duty: Duty::of_mode(self.policy.send),
                rescue_obstacle: build.rescue_obstacle,
                is_rescue_queued: build.rescued_at.is_some(),
                has_started: build.expectation.started_at.is_some(),
            }));
        }

        let attempt = operate::attempts(database, build.delivery_id)
            .await?
            .into_iter()
            .rev()
            .find(operate::Attempt::has_delivered);
        Ok(WebhookOutcome::Delivered(attempt.and_then(|attempt| {
            let body = attempt.response_body.filter(|_| quotes_body).unwrap_or_default();
            let excerpt = truncate(&mask::response(&body), EXCERPT_CHARS_MAX);
            Some(CiResponse { status: attempt.status_code?, excerpt, is_to_rescue: build.rescued_at.is_some() })
        })))
    }

    async fn notes(&self, database: &Database, is_usual: bool, is_for_admin: bool) -> Result<Vec<String>, AppError> {
        let Self { build, policy, .. } = *self;
        let mut notes = Vec::new();
        if let Some(former) = former_name(database, build).await?.filter(|_| policy.has_url) {
            let advice = if build.push.is_pull_request() || policy.format == NATIVE {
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
            notes.extend(advice::without_ci(database, build).await?);
            // A tag's commit has usually been built before, so a CI server that builds tags builds commits twice.
            if !(is_usual && build.push.ref_name.starts_with("refs/tags/")) {
                notes.extend(Box::pin(advice::built_elsewhere(database, policy, build)).await?);
            }
        }
        Ok(notes)
    }
}

/// `contexts` were reported for the commit. With `has_build`, one that matches `glob` is the build of another push or
/// pull request. Otherwise all that match are no builds at all, such as scheduled runs.
fn cause_of_contexts(glob: &str, contexts: Vec<String>, has_build: bool) -> MissCause {
    let glob = ContextGlob::parse(glob).ok();
    let (matched, unmatched): (Vec<String>, Vec<String>) =
        contexts.into_iter().partition(|context| glob.as_ref().is_some_and(|glob| glob.matches(context)));

    match matched.into_iter().next() {
        _ if !unmatched.is_empty() => MissCause::UnmatchedContexts(unmatched),
        Some(_) if has_build => MissCause::OtherRefBuilt,
        Some(context) => MissCause::Bystander(context),
        None => MissCause::Unreported,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_contexts_speak_against_the_glob_and_only_a_build_is_that_of_another_ref() {
        for (contexts, has_build, expected) in [
            (&[][..], false, MissCause::Unreported),
            (&["CI/test"], true, MissCause::OtherRefBuilt),
            (&["ci/nightly"], false, MissCause::Bystander("ci/nightly".into())),
            (&["ci/test", "lint"], true, MissCause::UnmatchedContexts(vec!["lint".into()])),
        ] {
            let contexts = contexts.iter().map(ToString::to_string).collect();
            assert_eq!(cause_of_contexts("ci/*", contexts, has_build), expected);
        }
    }
}
