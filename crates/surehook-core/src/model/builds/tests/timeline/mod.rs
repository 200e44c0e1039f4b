//! Plays the rows of the tables: gathers the facts as the store does, and runs the decision.

mod other_builds;

use jiff::{SignedDuration, Timestamp};
use surehook_outbox::model::send_mode::SendMode;
use uuid::Uuid;

use crate::model::builds::demand::Demand;
use crate::model::builds::precedent::Precedents;
use crate::model::builds::rescue::{AuthorHistory, RescueEvidence, RescueObstacle};
use crate::model::builds::status::{CommitStatus, StatusOrigin, StatusState, Trigger};
use crate::model::builds::{
    AwaitedBuild, BuildFacts, BuildPer, BuildPolicy, BuildTarget, DeployedCommit, Ending, Expectation,
    ExpectationState, ExpectedBuilds, LabeledFacts, Queue, QueueEntry, Report, SharedPush, Sighting, SightingKind,
    Update, UpdateClass, UpdateKind, UsualBuilds,
};
use crate::model::pushes::payload::Commit;

const ENDPOINT_ID: Uuid = Uuid::from_u128(1);

/// A row that is being played.
pub(super) struct Timeline {
    name: &'static str,
    pub(super) update: Update,
    policy: BuildPolicy,
    pub(super) usual: UsualBuilds,
    /// The facts other than the update and the statuses.
    facts: BuildFacts,
    statuses: Vec<Report>,
    delivered_at: Timestamp,
    /// The other builds of the endpoint's host.
    queue: Vec<QueueEntry>,
    expectation: Expectation,
    neighbors: Vec<Update>,
    author: Option<AuthorHistory>,
    has_unread_source: bool,
    sibling_rescued_at: Option<Timestamp>,
    failures: Vec<String>,
}

pub(super) fn row(name: &'static str) -> Timeline {
    Timeline {
        name,
        update: update(0, 1, "a", UpdateKind::Advance),
        policy: BuildPolicy { endpoint_id: ENDPOINT_ID, expect_within_s: Some(300), ..BuildPolicy::default() },
        usual: UsualBuilds::default(),
        facts: BuildFacts::default(),
        statuses: Vec::new(),
        delivered_at: at(0),
        queue: Vec::new(),
        expectation: Expectation { state: ExpectationState::Expected, started_at: None, counted_from: at(0) },
        neighbors: Vec::new(),
        author: None,
        has_unread_source: false,
        sibling_rescued_at: None,
        failures: Vec::new(),
    }
}

impl Timeline {
    /// `--expect-status`
    pub(super) fn glob(mut self, glob: &str) -> Self {
        self.policy.expect_status = Some(glob.into());
        self
    }

    /// `--expect-result-within`
    pub(super) fn result_within(mut self, seconds: i32) -> Self {
        self.policy.expect_result_within_s = Some(seconds);
        self
    }

    /// The result of the endpoint's scopes and filters.
    pub(super) fn demanding(mut self, demand: Demand) -> Self {
        self.facts.demands.insert((self.update.target.event_id, ENDPOINT_ID), demand);
        self
    }

    pub(super) fn delivered_at(mut self, seconds: i64) -> Self {
        self.delivered_at = at(seconds);
        self.expectation.counted_from = at(seconds);
        self
    }

    pub(super) fn kind(mut self, kind: UpdateKind) -> Self {
        self.update.kind = kind;
        self
    }

    /// The push was that of this tag object, which points to the commit `a`.
    pub(super) fn annotated_tag(mut self, id: &str) -> Self {
        self.update.target.after_sha = id.into();
        self.kind(UpdateKind::Tag)
    }

    /// The update was that of a pull request from the branch `main`.
    pub(super) fn pull_request(mut self, is_from_fork: bool) -> Self {
        self.update.target.ref_name = "refs/pull/1/head".into();
        self.update.target.sequence = 0;
        self.update.class = UpdateClass::PullRequest;
        self.update.is_from_fork = is_from_fork;
        self
    }

    /// The last poll that did not find the push.
    pub(super) fn last_polled_at(mut self, seconds: i64) -> Self {
        self.update.earliest_at = at(seconds);
        self
    }

    /// The statuses were read from a forge.
    pub(super) fn on_forge(mut self) -> Self {
        self.facts.time_error = SignedDuration::from_secs(30);
        self
    }

    /// Another fast-forward of the same ref.
    pub(super) fn push(self, seconds: i64, commit: &str) -> Self {
        self.push_as(seconds, commit, UpdateKind::Advance)
    }

    pub(super) fn push_as(mut self, seconds: i64, commit: &str, kind: UpdateKind) -> Self {
        let update = update(seconds, 2 + self.facts.later.len() as i64, commit, kind);
        self.facts.later.insert(update.target.order(), update);
        self
    }

    /// The commit `a` is pushed to this branch, and delivered to the endpoint.
    pub(super) fn also_pushed(self, seconds: i64, branch: &str) -> Self {
        self.sighting(seconds, SightingKind::Pushed { ref_name: format!("refs/heads/{branch}") }, vec![ENDPOINT_ID])
    }

    /// The commit `a` is pushed to a branch that the endpoint filters out.
    pub(super) fn also_filtered(self, seconds: i64, branch: &str) -> Self {
        self.sighting(seconds, SightingKind::Pushed { ref_name: format!("refs/heads/{branch}") }, Vec::new())
    }

    /// The commit `a` is the head of a pull request from this branch, or else from a fork.
    pub(super) fn in_pull_request(self, seconds: i64, branch: Option<&str>) -> Self {
        self.sighting(seconds, SightingKind::PullRequest { branch: branch.map(String::from) }, vec![ENDPOINT_ID])
    }

    pub(super) fn ended(mut self, seconds: i64, ending: Ending) -> Self {
        self.facts.endings.insert((at(seconds), i64::MAX), ending);
        self
    }

    pub(super) fn status(mut self, seconds: i64, commit: &str, context: &str, state: StatusState) -> Self {
        let status = CommitStatus {
            status_id: self.statuses.len() as i64,
            sha: commit.into(),
            state,
            context: context.into(),
            description: None,
            target_url: None,
            creator: "ci".into(),
            created_at: at(seconds),
        };
        self.statuses.push(Report { status, origin: StatusOrigin::default() });
        self
    }

    /// `--expect-build-per commit`
    pub(super) fn per_commit(mut self) -> Self {
        self.policy.expect_build_per = BuildPer::Commit;
        self
    }

    /// `--expect-builds usual`
    pub(super) fn with_precedents(mut self, classes: &[UpdateClass]) -> Self {
        self.policy.expect_builds = ExpectedBuilds::Usual;
        self.usual.precedents = Precedents(classes.iter().map(|class| (class.clone(), "ci".into())).collect());
        self
    }

    /// A recognized CI server usually builds the update's class.
    pub(super) fn with_usual_ci(mut self) -> Self {
        self.usual.record.usual_ci.classes.insert(self.update.class.to_key());
        self
    }

    /// `--send never` or `if-missing`
    pub(super) fn with_own_webhook(mut self) -> Self {
        self.policy.send = SendMode::Never;
        self
    }

    /// `--send if-passed`, for the default branch.
    pub(super) fn deploying(mut self) -> Self {
        self.policy.send = SendMode::IfPassed;
        self.update.class = UpdateClass::DefaultBranch("main".into());
        self
    }

    /// The hook gets its request after the statuses so far.
    pub(super) fn requested(mut self) -> Self {
        let last = &self.statuses.last().unwrap().status;
        self.facts.deployed.push(DeployedCommit {
            sha: "a".into(),
            endpoint_id: ENDPOINT_ID,
            context: self.policy.context().into(),
            last_status_id: last.status_id,
            requested_at: last.created_at,
        });
        self
    }

    pub(super) fn forced(mut self) -> Self {
        self.update.is_forced = true;
        self
    }

    /// The rival on this branch was a force push.
    pub(super) fn forced_rival(mut self, branch: &str) -> Self {
        self.shared_push(branch).update.is_forced = true;
        self
    }

    /// The update's event may include a push of this commit.
    pub(super) fn combining(mut self, commit: &str) -> Self {
        self.update.inner_heads.push(commit.into());
        self
    }

    /// Another update of the branch, or another tag, that a rescue considers.
    pub(super) fn neighbor(mut self, seconds: i64, ref_name: &str, commit: &str) -> Self {
        let target = update(seconds, if seconds > 0 { 2 } else { -1 }, commit, UpdateKind::Advance).target;
        self.neighbors.push(Update::of_target(BuildTarget { ref_name: ref_name.into(), ..target }));
        self
    }

    /// The last neighbor was a force push.
    pub(super) fn by_force(mut self) -> Self {
        self.neighbors.last_mut().unwrap().is_forced = true;
        self
    }

    /// Only a poll has found the update, whose author also has these commits.
    pub(super) fn by_author_of(self, commits: &[&str], are_tagged: bool) -> Self {
        let commits = Vec::from_iter(commits.iter().map(ToString::to_string));
        let tagged = if are_tagged { commits.clone() } else { Vec::new() };
        Self { author: Some(AuthorHistory { sampled: commits.clone(), commits, tagged }), ..self }
    }

    pub(super) fn partly_unreadable(self) -> Self {
        Self { has_unread_source: true, ..self }
    }

    pub(super) fn after_sibling_rescue(self, seconds: i64) -> Self {
        Self { sibling_rescued_at: Some(at(seconds)), ..self }
    }

    pub(super) fn expect_obstacle(mut self, expected: Option<RescueObstacle>) -> Self {
        let evidence = RescueEvidence {
            update: self.update.clone(),
            neighbors: self.neighbors.clone(),
            earlier_commits: Vec::new(),
            statuses: self.labeled().facts.statuses,
            samples: Vec::new(),
            author: self.author.clone(),
            has_unread_source: self.has_unread_source,
            sibling_rescued_at: self.sibling_rescued_at,
        };
        let found = evidence.obstacle(self.policy.context(), "ci.internal");
        if found != expected {
            self.failures.push(format!("{}: expected {expected:?}, got {found:?}", self.name));
        }
        self
    }

    /// The last status has this description.
    pub(super) fn described(mut self, text: &str) -> Self {
        self.statuses.last_mut().unwrap().status.description = Some(text.into());
        self
    }

    /// The last status has this target URL.
    pub(super) fn link(mut self, url: &str) -> Self {
        self.statuses.last_mut().unwrap().status.target_url = Some(url.into());
        self
    }

    /// The forge attributes the last status to this branch.
    pub(super) fn of(mut self, branch: &str) -> Self {
        self.statuses.last_mut().unwrap().origin.branch = Some(branch.into());
        self
    }

    /// The forge says what has started the job of the last status.
    pub(super) fn started_by(mut self, trigger: Trigger) -> Self {
        self.statuses.last_mut().unwrap().origin.trigger = Some(trigger);
        self
    }

    /// The last status is a check run or a job.
    pub(super) fn run(mut self, source: &str, suite_id: i64, started_s: i64) -> Self {
        self.statuses.last_mut().unwrap().origin = StatusOrigin {
            source: source.into(),
            suite_id: Some(suite_id),
            run_id: Some(started_s),
            started_at: Some(at(started_s)),
            ..StatusOrigin::default()
        };
        self
    }

    /// The job of the last status did not run.
    pub(super) fn skipped(self) -> Self {
        self.origin(|origin| origin.is_skipped = true)
    }

    /// Changes what the forge says about the last status.
    pub(super) fn origin(mut self, change: impl FnOnce(&mut StatusOrigin)) -> Self {
        change(&mut self.statuses.last_mut().unwrap().origin);
        self
    }

    /// The update was that of the tag `v1`.
    pub(super) fn tag(mut self) -> Self {
        self.update.target.ref_name = "refs/tags/v1".into();
        self.update = Update { earliest_at: self.update.earliest_at, ..Update::of_target(self.update.target) };
        self.kind(UpdateKind::Tag)
    }

    /// The commit `a` is also pushed to this ref, which the endpoint expects a build of. At 0, it precedes the update.
    pub(super) fn rival(mut self, seconds: i64, ref_name: &str, kind: UpdateKind) -> Self {
        let shared = self.facts.shared.entry(self.update.target.event_id).or_default();
        if shared.is_empty() {
            shared.push(shared_push(self.update.clone()));
        }
        let mut target = update(seconds, -10 + shared.len() as i64, "a", kind).target;
        target.ref_name = ref_name.into();
        shared.push(shared_push(Update { kind, ..Update::of_target(target) }));
        self.sighting(seconds, SightingKind::Pushed { ref_name: ref_name.into() }, vec![ENDPOINT_ID])
    }

    /// The endpoint's filters leave out the rivals so far.
    pub(super) fn filtering_rivals(mut self) -> Self {
        for sighting in self.facts.sightings.values_mut().flatten() {
            sighting.expected_by.clear();
        }
        self
    }

    /// Earlier commits of this branch were built alone, with these contexts.
    pub(super) fn usually(mut self, branch: &str, contexts: &[&str]) -> Self {
        let push = self.shared_push(branch);
        push.usual_contexts = contexts.iter().map(ToString::to_string).collect();
        push.constant_contexts.clone_from(&push.usual_contexts);
        push.built_alone_by = vec![ENDPOINT_ID];
        self
    }

    /// The precedents of this branch have these contexts.
    pub(super) fn formerly(mut self, branch: &str, contexts: &[&str]) -> Self {
        self.shared_push(branch).precedent_contexts = contexts.iter().map(ToString::to_string).collect();
        self
    }

    /// From here on, the row is about an earlier push of the commit `z`, which the update can cover.
    pub(super) fn for_earlier_push(mut self) -> Self {
        let later = std::mem::replace(&mut self.update, update(-10, -1, "z", UpdateKind::Advance));
        self.facts.later.insert(later.target.order(), later);
        self
    }

    /// This rival's branch moves again.
    pub(super) fn replaced(mut self, seconds: i64, branch: &str) -> Self {
        self.shared_push(branch).replaced_at = Some(at(seconds));
        self
    }

    /// The ref that is assumed to have got the commit's build.
    pub(super) fn expect_assumed(mut self, branch: &str) -> Self {
        let labeled = self.labeled();
        let found = labeled.coverage(&self.update.target).assumed_for;
        if found != Some(branch) {
            self.failures.push(format!("{}: expected the build to be that of {branch}, got {found:?}", self.name));
        }
        self
    }

    pub(super) fn expect(mut self, seconds: i64, expected: ExpectationState) -> Self {
        let labeled = self.labeled();
        let coverage = labeled.coverage(&self.update.target);
        self.expectation = self.queue_at(seconds).decide(self.awaited(), coverage, at(seconds)).next;
        let state = self.expectation.state;
        if state != expected {
            self.failures.push(format!("{}: at {seconds} s, expected {expected}, got {state}", self.name));
        }
        self
    }

    /// The status that decides the state.
    pub(super) fn expect_status(mut self, commit: &str, state: StatusState) -> Self {
        let labeled = self.labeled();
        let found =
            labeled.result_coverage(&self.update.target).status.map(|status| (status.sha.as_str(), status.state));
        if found != Some((commit, state)) {
            self.failures.push(format!("{}: expected {state} on {commit}, got {found:?}", self.name));
        }
        self
    }

    pub(super) fn labeled(&self) -> LabeledFacts {
        let mut facts = self.facts.clone();
        facts.own.insert(self.update.target.event_id, self.update.clone());
        for report in &self.statuses {
            facts.statuses.entry(report.status.sha.clone()).or_default().push(report.clone());
        }
        facts.label(self.policy.clone(), &self.usual)
    }

    fn awaited(&self) -> AwaitedBuild<'_> {
        let Self { delivered_at, expectation, .. } = *self;
        let limits = self.policy.limits();
        AwaitedBuild { endpoint_id: ENDPOINT_ID, push: &self.update.target, delivered_at, expectation, limits }
    }

    fn queue_at(&self, seconds: i64) -> Queue {
        Queue { entries: self.queue.clone(), as_of: at(seconds) }
    }

    fn shared_push(&mut self, branch: &str) -> &mut SharedPush {
        self.facts.shared.values_mut().flatten().find(|push| push.update.branch == branch).unwrap()
    }

    fn sighting(mut self, seconds: i64, kind: SightingKind, expected_by: Vec<Uuid>) -> Self {
        let sighting = Sighting { event_id: Uuid::nil(), at: at(seconds), kind, expected_by };
        self.facts.sightings.entry("a".into()).or_default().push(sighting);
        self
    }
}

/// BuildFacts every row that fails.
pub(super) fn check(rows: impl IntoIterator<Item = Timeline>) {
    let failures: Vec<String> = rows.into_iter().flat_map(|row| row.failures).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

pub(super) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

pub(super) fn commit(id: &str, parents: &[&str]) -> Commit {
    Commit { id: id.into(), parents: parents.iter().map(ToString::to_string).collect(), ..Commit::default() }
}

fn shared_push(update: Update) -> SharedPush {
    let expected_by = vec![ENDPOINT_ID];
    SharedPush {
        update,
        expected_by,
        replaced_at: None,
        usual_contexts: Vec::new(),
        constant_contexts: Vec::new(),
        precedent_contexts: Vec::new(),
        built_alone_by: Vec::new(),
    }
}

/// An update of `main`.
fn update(seconds: i64, sequence: i64, commit: &str, kind: UpdateKind) -> Update {
    let target = BuildTarget {
        event_id: Uuid::from_u128(sequence as u128),
        repository_id: Uuid::nil(),
        ref_name: "refs/heads/main".into(),
        after_sha: commit.into(),
        commit_sha: commit.into(),
        sequence,
        pushed_at: at(seconds),
    };
    Update { kind, ..Update::of_target(target) }
}
