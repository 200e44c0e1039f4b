//! The current state of a push's build at each endpoint.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use jiff::Timestamp;
use surehook_core::model::alerts::message::missing_builds::{self, sentence};
use surehook_core::model::builds::{
    BuildFacts, BuildPolicy, BuildState, BuildTarget, Due, Ending, ExpectationState, Judgment, LabeledFacts, Lack,
    QueuePlace, Rule, Update, UsualBuilds, is_decided_by_own_commit, judge, show, update_to_judge,
};
use surehook_core::model::outcome::build::{BuildReport, IgnoredContext};
use surehook_runtime::admission;
use surehook_store::endpoints::build_policies;
use url::Url;
use uuid::Uuid;

use super::checker::COMMIT_DELAY_MAX;
use super::due::DueReader;
use super::missing_facts::MissingBuild;
use super::sql::expected::{self, ExpectedBuild};
use super::sql::{deadline_checks, events, facts, list, rescues};
use super::{queues, usual_for};
use crate::lookup::links;
use crate::{App, AppError};

/// The most later pushes with statuses that are read.
const LATER_MAX: i64 = 100;
/// The facts of pushes are read together until they have this many later pushes among them, to bound memory use.
const GATHERED_MAX: usize = 500;

/// An event and an endpoint.
type BuildKey = (Uuid, Uuid);
/// By event: the endpoints that have a delivery of it, each with the time at which that succeeded.
pub(crate) type Recipients = HashMap<Uuid, Vec<(Uuid, Option<Timestamp>)>>;

/// The builds of pushes and pull requests. An endpoint that neither expects nor has a status has no entry.
///
/// The caller checks that the events are visible.
pub(crate) async fn builds_of(app: &App, recipients: &Recipients) -> Result<HashMap<BuildKey, BuildReport>, AppError> {
    let event_ids = Vec::from_iter(recipients.keys().copied());
    let updates = events::updates(&app.database, &event_ids).await?;
    let mut views = HashMap::new();
    if updates.is_empty() {
        return Ok(views);
    }

    let repository_ids = Vec::from_iter(updates.iter().map(|update| update.target.repository_id));
    let stored = StoredBuilds::read(app, recipients, &event_ids, &repository_ids).await?;
    let reporting = facts::reporting_repositories(&app.database, &repository_ids).await?;

    let mut groups: HashMap<(Uuid, bool), Vec<Update>> = HashMap::new();
    for update in updates {
        let push = &update.target;
        let has_deadline = stored.recipients(push).iter().any(|(id, _)| stored.policies.contains_key(id));
        if has_deadline || reporting.contains(&push.repository_id) {
            groups.entry((push.repository_id, push.is_pull_request())).or_default().push(update);
        }
    }

    let mut dues = DueReader::new(&app.database, &event_ids).await?;
    for group in groups.values() {
        views.extend(admission::transient(stored.views_of_group(group, &mut dues)).await?);
    }
    Ok(views)
}

/// For each endpoint at which an event's build is missing, sentences about the response and the likely causes.
pub(crate) async fn missing_build_notes(app: &App, event_id: Uuid) -> Result<HashMap<Uuid, Vec<String>>, AppError> {
    let policies = build_policies::in_force(&app.database).await?;
    let mut notes = HashMap::new();
    for build in expected::of_event(&app.database, event_id).await? {
        let policy = BuildPolicy::find(&policies, build.endpoint_id);
        let Some(policy) = policy.filter(|_| build.expectation.state == ExpectationState::Missing) else {
            continue;
        };

        for mut missing in MissingBuild::read(&app.database, policy, &[&build]).await? {
            let diagnosis = Box::pin(missing.diagnose(&app.database, app.actor.is_admin)).await?;
            let sentences = missing_builds::full_explanation(&missing.alerted, &diagnosis);
            notes.insert(build.endpoint_id, sentences.iter().map(|text| sentence(text)).collect());
        }
    }
    Ok(notes)
}

/// What the check of deadlines has stored about the builds of several events.
struct StoredBuilds<'a> {
    app: &'a App,
    recipients: &'a Recipients,
    policies: HashMap<Uuid, BuildPolicy>,
    checked_at: Option<Timestamp>,
    now: Timestamp,
    builds: HashMap<BuildKey, ExpectedBuild>,
    places: HashMap<BuildKey, QueuePlace>,
    endings: HashMap<BuildKey, Ending>,
    rescued: Vec<BuildKey>,
    missed: Vec<BuildKey>,
    home_pages: HashMap<Uuid, Url>,
}

impl<'a> StoredBuilds<'a> {
    async fn read(
        app: &'a App,
        recipients: &'a Recipients,
        event_ids: &[Uuid],
        repository_ids: &[Uuid],
    ) -> Result<Self, AppError> {
        let database = &app.database;
        let policies = build_policies::in_force(database).await?;
        let checked_at = deadline_checks::checked_at(database).await?;
        let now = crate::time::now(app).await?;
        let builds = expected::of_events(database, event_ids).await?;
        let places = queues::places(database, &policies, &builds).await?;
        let endings = expected::endings(database, event_ids).await?;
        let rescued = rescues::rescued(database, event_ids).await?;
        let missed = list::missed(database, event_ids).await?;
        let home_pages = links::home_pages(app, repository_ids).await?;
        let policies = policies.into_iter().map(|policy| (policy.endpoint_id, policy)).collect();
        let builds = builds.into_iter().map(|build| ((build.push.event_id, build.endpoint_id), build)).collect();
        Ok(Self { app, recipients, policies, checked_at, now, builds, places, endings, rescued, missed, home_pages })
    }

    fn recipients(&self, push: &BuildTarget) -> &[(Uuid, Option<Timestamp>)] {
        self.recipients.get(&push.event_id).map_or(&[][..], Vec::as_slice)
    }

    /// Most builds have their own result, and one read serves all of those. Only the others need their ref's later pushes.
    async fn views_of_group(
        &self,
        updates: &[Update],
        dues: &mut DueReader<'_>,
    ) -> Result<Vec<(BuildKey, BuildReport)>, AppError> {
        let pushes = Vec::from_iter(updates.iter().map(|update| &update.target));
        let mut own = EndpointFacts::new(facts::read_own(&self.app.database, &pushes).await?);

        let mut views = Vec::new();
        let mut open = Vec::new();
        for update in updates {
            let push = &update.target;
            let mut undecided = Vec::new();
            for &(endpoint_id, published_at) in self.recipients(push) {
                let is_exempt = own.all.exemption(push.event_id, endpoint_id).is_some();
                let policy = self.policies.get(&endpoint_id).filter(|_| !is_exempt);
                let recipient = Recipient { endpoint_id, published_at, policy };
                let labeled = own.labeled_for(self.app, policy).await?;
                if is_decided_by_own_commit(labeled, push) {
                    let due = recipient.due(dues, labeled, push).await?;
                    let Some((key, mut view)) = self.view(push, &recipient, labeled, labeled, &due) else { continue };
                    // A later build can have them.
                    if matches!(view.lack, Some(Lack::Workflows(_))) {
                        undecided.push(recipient);
                        continue;
                    }
                    let built = recipient.unexpected_build(labeled, push);
                    self.confirm_exempt(&mut view, endpoint_id, built, &mut own, dues).await?;
                    views.push((key, view));
                } else {
                    undecided.push(recipient);
                }
            }
            if !undecided.is_empty() {
                open.push((update, undecided));
            }
        }

        let pushes = Vec::from_iter(open.iter().map(|(update, _)| &update.target));
        let sequels = facts::sequels(&self.app.database, &pushes, Some(LATER_MAX)).await?;
        let questions = pushes.chunks(1).zip(sequels).map(|(pushes, sequel)| facts::Question { pushes, sequel });
        let questions = Vec::from_iter(questions);

        let mut start = 0;
        while start < open.len() {
            let batch = start..start + batch_length(&questions[start..]);
            start = batch.end;
            let read = self.views_with_later_pushes(&open[batch.clone()], &questions[batch], &mut own, dues);
            views.extend(admission::transient(Box::pin(read)).await?);
        }
        Ok(views)
    }

    /// Each update has its question, and the recipients at which its own commit does not decide.
    async fn views_with_later_pushes(
        &self,
        updates: &[(&Update, Vec<Recipient<'_>>)],
        questions: &[facts::Question<'_>],
        by_endpoint: &mut EndpointFacts,
        dues: &mut DueReader<'_>,
    ) -> Result<Vec<(BuildKey, BuildReport)>, AppError> {
        let gathered = facts::Gathered::read(&self.app.database, questions).await?;
        let mut ranges = Vec::new();
        for ((update, _), question) in updates.iter().zip(questions) {
            ranges.extend(gathered.last_later_at(question).map(|until| self.history_range(update, until)));
        }
        let found = facts::commits_containing(&self.app.database, &ranges).await?;
        let mut containing: HashMap<Uuid, _> = ranges.iter().map(|(push, _)| push.event_id).zip(found).collect();

        let mut views = Vec::new();
        for ((update, recipients), question) in updates.iter().zip(questions) {
            let push = &update.target;
            let containing = containing.remove(&push.event_id).unwrap_or_default();
            by_endpoint.replace(gathered.select(question));
            for recipient in recipients {
                let any = by_endpoint.labeled_for(self.app, recipient.policy).await?;
                let mut relevant = any.clone();
                relevant.facts.limit_to(&containing);
                let due = recipient.due(dues, &relevant, push).await?;
                let Some((key, mut view)) = self.view(push, recipient, any, &relevant, &due) else {
                    continue;
                };
                if view.state == BuildState::Ended(Ending::Closed) {
                    view.passed_on_branch = any.passed_for_any_ref(push).map(|status| status.context.clone());
                }
                let built = recipient.unexpected_build(&relevant, push);
                self.confirm_exempt(&mut view, recipient.endpoint_id, built, by_endpoint, dues).await?;
                views.push((key, view));
            }
        }
        Ok(views)
    }

    /// The pushes that show which later commits contain an update: those to a ref from this one on, up to a time. The
    /// events of a pull request show no ancestry, but the pushes to its branch do, unless that is in a fork.
    fn history_range(&self, update: &Update, until: Timestamp) -> (BuildTarget, Timestamp) {
        let push = update.target.clone();
        if push.is_pull_request() && !update.is_from_fork {
            return (BuildTarget { ref_name: format!("refs/heads/{}", update.branch), ..push }, self.now);
        }
        (push, until)
    }

    /// An update that its endpoint's filters exempt shows any status, but passes only by those that the endpoint expects.
    async fn confirm_exempt(
        &self,
        view: &mut BuildReport,
        endpoint_id: Uuid,
        built: Option<Update>,
        facts: &mut EndpointFacts,
        dues: &mut DueReader<'_>,
    ) -> Result<(), AppError> {
        let built = built.filter(|_| view.state == BuildState::Passed);
        let Some((update, policy)) = built.zip(self.policies.get(&endpoint_id)) else { return Ok(()) };
        let labeled = facts.labeled_for(self.app, Some(policy)).await?;
        let due = dues.read(labeled, &update).await?;

        let lack = match judge(labeled, &update, &due, self.now) {
            Judgment::Passed => return Ok(()),
            Judgment::Awaited(lack, _) | Judgment::Unconfirmed(lack) => lack,
            Judgment::Unbuilt | Judgment::Running(_) | Judgment::Failed(_) => Lack::Job,
        };
        if lack == Lack::Job {
            let name = view.status.as_ref().map(|status| status.context.clone());
            view.ignored_context = name.map(|name| IgnoredContext { name, can_be_accepted: false });
        }
        view.state = BuildState::Incomplete;
        view.lack = Some(lack);
        view.covered_by = None;
        Ok(())
    }

    /// `None` if there is no build to show. For `all` and `containing`, see [`show`].
    fn view(
        &self,
        push: &BuildTarget,
        recipient: &Recipient<'_>,
        all: &LabeledFacts,
        containing: &LabeledFacts,
        due: &Due,
    ) -> Option<(BuildKey, BuildReport)> {
        let Recipient { endpoint_id, published_at, policy } = *recipient;
        let key = (push.event_id, endpoint_id);
        let stored = self.builds.get(&key).filter(|_| policy.is_some()).map(|build| build.expectation);
        let shown = show(push, all, containing, (stored, self.endings.get(&key).copied()), due, self.now);

        let place = self.places.get(&key).copied().unwrap_or_default();
        let is_queued = place.is_queued && shown.state == BuildState::Expected;
        let is_open = matches!(shown.state, BuildState::Expected | BuildState::Running);
        let ignored = |name: &str| IgnoredContext {
            name: name.to_owned(),
            can_be_accepted: shown.state == BuildState::Missing
                && all.unrecognized_contexts(push).iter().any(|context| context == name),
        };
        let view = BuildReport {
            state: shown.state,
            rule: if is_queued { Some(Rule::Queued) } else { shown.rule },
            expected_context: policy.map(|policy| policy.context().to_owned()),
            status: shown.status.cloned(),
            is_later_commit: shown.is_later_commit,
            covered_by: shown.covered_by.cloned(),
            lack: shown.lack.clone(),
            ignored_context: shown.ignored_context.map(ignored),
            link: shown.status.and_then(|status| status.link_from(self.home_pages.get(&push.repository_id))),
            due_at: shown.due_at.map(|due_at| place.due_at.unwrap_or(due_at)),
            is_queued,
            builds_ahead: if is_open { place.builds_ahead } else { 0 },
            assumed_for: shown.assumed_for.map(String::from),
            passed_on_branch: None,
            is_rescued: self.rescued.contains(&key) && all.result_coverage(push).status.is_some(),
            was_missed: self.missed.contains(&key),
        };

        let is_shown = match stored.map(|stored| stored.state) {
            // There was nothing new to build.
            _ if shown.is_optional && matches!(view.state, BuildState::Dismissed | BuildState::Ended(_)) => false,
            _ if view.status.is_some() => true,
            // The statuses of a finished build have expired.
            Some(state) => state != ExpectationState::Finished,
            None => policy.is_some() && !was_delivered_before(published_at, self.checked_at),
        };
        is_shown.then_some((key, view))
    }
}

/// An endpoint that has a delivery of a push.
struct Recipient<'a> {
    endpoint_id: Uuid,
    published_at: Option<Timestamp>,
    /// `None` if it expects no build of this push.
    policy: Option<&'a BuildPolicy>,
}

impl Recipient<'_> {
    /// The update whose green statuses stand for a push, unless the endpoint expects a build of that push.
    fn unexpected_build(&self, labeled: &LabeledFacts, push: &BuildTarget) -> Option<Update> {
        if self.policy.is_some() { None } else { update_to_judge(labeled, push) }
    }

    /// What is due for the build that stands for a push. That matters only if its statuses are green.
    async fn due(&self, dues: &mut DueReader<'_>, labeled: &LabeledFacts, push: &BuildTarget) -> Result<Due, AppError> {
        match self.policy.and_then(|_| update_to_judge(labeled, push)) {
            Some(update) => Ok(dues.read(labeled, &update).await?),
            None => Ok(Due::default()),
        }
    }
}

/// Facts, and their labels for each endpoint.
struct EndpointFacts {
    all: BuildFacts,
    by_endpoint: HashMap<Uuid, LabeledFacts>,
    /// By endpoint.
    usual: HashMap<Uuid, UsualBuilds>,
}

impl EndpointFacts {
    fn new(all: BuildFacts) -> Self {
        Self { all, by_endpoint: HashMap::new(), usual: HashMap::new() }
    }

    /// Continues with other facts of the same repository.
    fn replace(&mut self, all: BuildFacts) {
        self.all = all;
        self.by_endpoint.clear();
    }

    async fn labeled_for(&mut self, app: &App, policy: Option<&BuildPolicy>) -> Result<&LabeledFacts, AppError> {
        // An endpoint that expects no build shows any status, so its exemption must not end the build.
        let policy = policy.cloned().unwrap_or_default();
        Ok(match self.by_endpoint.entry(policy.endpoint_id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let usual = match self.usual.entry(policy.endpoint_id) {
                    Entry::Occupied(usual) => usual.into_mut(),
                    Entry::Vacant(usual) => usual.insert(usual_for(&app.database, &self.all, &policy).await?),
                };
                entry.insert(self.all.clone().label(policy, usual))
            }
        })
    }
}

/// How many of the first questions are read together, at least one.
fn batch_length(questions: &[facts::Question<'_>]) -> usize {
    let mut later_ids: HashSet<Uuid> = HashSet::new();
    let fits = |question: &&facts::Question<'_>| {
        let has_room = later_ids.len() < GATHERED_MAX;
        later_ids.extend(&question.sequel.later_ids);
        has_room
    };
    questions.iter().take_while(fits).count()
}

/// Whether the check has passed the push's deliveries. If it expects no build, the endpoint had no deadline then.
fn was_delivered_before(published_at: Option<Timestamp>, checked_at: Option<Timestamp>) -> bool {
    let limit = checked_at.and_then(|at| at.checked_sub(COMMIT_DELAY_MAX).ok());
    published_at.zip(limit).is_some_and(|(at, limit)| at < limit)
}
