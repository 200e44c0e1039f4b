//! Plays a story on a `TestApp`: acts as the developers, the receivers and the CI server, and runs surehook's loops.
//!
//! Each step has a new worker, because a worker measures real time. No circuit opens therefore.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Value, json};
use surehook_app::builds::Checker;
use surehook_app::builds::sql::statuses::{self, NewStatus};
use surehook_app::deliveries::replay;
use surehook_core::model::builds::status::StatusState;
use surehook_test_app::{TestApp, request};
use surehook_testkit::receiver::{MockResponse, Receiver, Request};

use super::arrivals::Arrivals;
use super::forge::SimulatedForge;
use super::oracle::{Affected, Oracle};
use super::recorder::RecordingPager;
use super::stories::{Action, BuildBehavior, CI, DEPLOY, MAIN, ORDERS, PREVIEW, Story};
use super::{CLOCK, Seconds};

pub(super) const CHECK_EVERY_S: Seconds = 30;
pub(super) const BUILD_DEADLINE_S: Seconds = 60;
/// Actions and retries happen at multiples of this.
const STEP_S: Seconds = 10;
/// Every page has resolved this long after the last repair.
const ENDING_MAX_S: Seconds = 1_200;
const EMPTY_TREE: &str = "4b825dc642cb6eb9a060e54bf8d69288fbee4904";
const BUSY_LANES: &str = "outbox_lanes WHERE ready_at <= now() OR owner IS NOT NULL";

/// The status of each endpoint for each source and ref, unless it is 200. An empty ref stands for all.
type Responses = HashMap<(String, String, String), u16>;

struct Simulation {
    test: TestApp,
    checker: Checker,
    /// Serves all endpoints but the pager.
    host: Receiver,
    requests_read: usize,
    responses: Responses,
    build_behaviors: HashMap<&'static str, BuildBehavior>,
    /// Each with its commit.
    unfinished_builds: Vec<(Affected, String)>,
    /// The commit of each repository and ref.
    heads: HashMap<(&'static str, &'static str), String>,
    pager: RecordingPager,
    forges: HashMap<&'static str, SimulatedForge>,
    arrivals: Arrivals,
    oracle: Oracle,
    now: Seconds,
}

/// Returns the first broken rule. The test's output has the events that led to it.
pub(super) async fn run(story: Story) -> Result<(), String> {
    let mut simulation = Simulation::start(&story).await;
    let last_action_at = story.actions.last().unwrap().0;
    let mut actions = story.actions.into_iter().peekable();
    for now in (0..last_action_at + ENDING_MAX_S).step_by(STEP_S as usize) {
        simulation.now = now;
        simulation.test.execute(&format!("CALL test_clock.advance_to({now})")).await;
        while let Some((_, source, action)) = actions.next_if(|(at, ..)| *at <= now) {
            println!("{now:>5} s  {source}: {action:?}");
            simulation.act(source, action).await;
        }
        if !simulation.forges.is_empty() {
            simulation.test.run_default_polls().await;
        }
        simulation.deliver().await;
        simulation.excuse_waits();
        simulation.report_builds().await;
        if now % CHECK_EVERY_S != 0 {
            continue;
        }
        simulation.run_checks().await;
        let Simulation { oracle, pager, arrivals, .. } = &simulation;
        // The bound is judged last, so that noise hides no missing page.
        let is_over = now > last_action_at;
        let pages_max = if is_over { story.pages_max } else { usize::MAX };
        oracle
            .judge(pager, pages_max, now)
            .and(arrivals.judge(now))
            .map_err(|broken| format!("at {now} s, {broken}"))?;
        let is_settled = oracle.is_settled(now) && arrivals.are_complete();
        if is_over && is_settled && pager.has_caught_up(now) && pager.open_incidents().count() == 0 {
            return Ok(());
        }
    }
    Err("a fault or a page has outlasted every repair".into())
}

impl Simulation {
    async fn start(story: &Story) -> Self {
        let sources = BTreeSet::from_iter(story.actions.iter().map(|(_, source, _)| *source));
        let test = TestApp::new().await;
        let host = Receiver::accepting().await;
        for source in &sources {
            test.create_repository(source).await;
        }
        let mut forges = HashMap::new();
        for source in &sources {
            if story.actions.iter().any(|(_, other, action)| other == source && matches!(action, Action::PushToForge)) {
                forges.insert(*source, Box::pin(SimulatedForge::start(&test, source)).await);
            }
        }
        let pushes = ["RepositoryPushed"];
        let ci = json!({
            "event_types": pushes,
            "expect_status": CI,
            "expect_within_s": BUILD_DEADLINE_S,
            "expect_result_within_s": BUILD_DEADLINE_S,
        });
        let deploy = json!({ "event_types": pushes, "max_attempts": 100, "retry_max_delay_ms": 28_000 });
        let preview = json!({ "event_types": pushes, "max_attempts": 2 });
        let orders = json!({ "event_types": sources, "max_attempts": 1 });
        for (name, mut options) in [(CI, ci), (DEPLOY, deploy), (PREVIEW, preview), (ORDERS, orders)] {
            // The CI server builds only the hosted repositories.
            options["repositories"] = if name == CI { json!(sources) } else { json!(["*"]) };
            test.add_endpoint(name, &host.url(&format!("/{name}")), options).await;
        }
        let pager = RecordingPager::start(&test).await;
        let mut checker = Checker::new(test.database.clone(), test.storage.storage_id, 7);
        checker.run_once().await.unwrap();
        test.execute(CLOCK).await;
        let started_at = test.sql.query_one("SELECT started_at FROM test_clock.state", &[]).await.unwrap().get(0);
        Self {
            test,
            checker,
            host,
            requests_read: 0,
            responses: Responses::new(),
            build_behaviors: HashMap::new(),
            unfinished_builds: Vec::new(),
            heads: HashMap::new(),
            pager,
            forges,
            arrivals: Arrivals::default(),
            oracle: Oracle::new(started_at),
            now: 0,
        }
    }

    async fn act(&mut self, source: &'static str, action: Action) {
        match action {
            Action::Push(ref_name) => self.push(source, ref_name).await,
            Action::Publish(count) => {
                let sql = format!(
                    "SELECT outbox_enqueue('{source}', id, convert_to(json_build_object('type', '{source}', 'id', id)::text, 'UTF8'))
                       FROM generate_series(1, {count}) AS n, concat('{source}-{}-', n) AS id",
                    self.now
                );
                self.test.execute(&sql).await;
                for number in 1..=count {
                    self.arrivals.expect(
                        delivery(ORDERS, source, ""),
                        &format!("{source}-{}-{number}", self.now),
                        self.now,
                    );
                }
            }
            Action::Respond(endpoint, status) => self.respond(delivery(endpoint, source, ""), status),
            Action::RespondToRef(endpoint, ref_name, status) => {
                self.respond(delivery(endpoint, source, ref_name), status);
            }
            Action::Forge(part, status) => self.forges.get_mut(source).unwrap().respond_with(part, status),
            Action::PushToForge => {
                let forge = &self.forges[source];
                let commit = forge.push(&self.test).await;
                self.oracle.expect_fetch(delivery(&forge.connection, &forge.repository, MAIN), &commit, self.now);
                self.arrivals.expect(delivery(DEPLOY, &forge.repository, MAIN), &commit, self.now);
            }
            Action::Replay(endpoint) => {
                let sql = "SELECT delivery_id FROM outbox_dlq AS q JOIN endpoints AS e USING (endpoint_id)
                            WHERE q.state = 'dead' AND e.name = $1 AND $2 IN (q.aggregate_name, q.event_type)";
                for row in self.test.sql.query(sql, &[&endpoint, &source]).await.unwrap() {
                    replay::one(&self.test.app, row.get(0), request(json!({ "force": true }))).await.unwrap();
                }
            }
            Action::Builds(behavior) => {
                self.build_behaviors.insert(source, behavior);
            }
            Action::Pager(status) => self.pager.respond_with(status),
        }
    }

    fn respond(&mut self, to: Affected, status: u16) {
        self.responses.insert((to.endpoint, to.source, to.ref_name), status);
        let responses = self.responses.clone();
        self.host.set_script(move |request| MockResponse::status(status_for(&responses, &parse(request).0)));
    }

    /// An event may wait for its forge, or behind a failing delivery. The oracle requires a page for both.
    fn excuse_waits(&mut self) {
        let Self { arrivals, forges, oracle, now, .. } = self;
        let is_forge_failing =
            |source: &str| forges.values().any(|forge| forge.repository == source && forge.status != 200);
        arrivals.excuse(|event| oracle.is_lane_held(event) || is_forge_failing(&event.source), *now);
    }

    /// Refs share no commits, so that the build of one never counts for another.
    async fn push(&mut self, repository: &'static str, ref_name: &'static str) {
        let git = self.test.git.at(self.test.repository_path(repository));
        let message = format!("Change {ref_name} of {repository}");
        let mut arguments = vec!["commit-tree", EMPTY_TREE, "-m", &message];
        if let Some(parent) = self.heads.get(&(repository, ref_name)) {
            arguments.extend(["-p", parent]);
        }
        let commit = git.ok(arguments).await.trim().to_owned();
        git.ok(["update-ref", ref_name, &commit]).await;
        for endpoint in [CI, DEPLOY, PREVIEW] {
            self.arrivals.expect(delivery(endpoint, repository, ref_name), &commit, self.now);
        }
        self.heads.insert((repository, ref_name), commit);
        self.test.capture().await;
    }

    /// Sends what is due, and records what the receivers have seen.
    async fn deliver(&mut self) {
        if self.test.count(&format!("SELECT count(*) FROM {BUSY_LANES}")).await > 0 {
            let worker = self.test.start_worker();
            self.test.until(&format!("NOT EXISTS (SELECT FROM {BUSY_LANES})")).await;
            worker.stop().await;
        }
        self.pager.read_messages(self.now);
        let mut requests = self.host.requests().split_off(self.requests_read);
        // They were concurrent, so surehook may have seen any of the successes before a failure.
        requests.sort_by_key(|request| status_for(&self.responses, &parse(request).0) != 200);
        for request in requests {
            self.requests_read += 1;
            let (affected, id) = parse(&request);
            let status = status_for(&self.responses, &affected);
            println!("{:>5} s  {}: {status} from {}", self.now, affected.source, affected.endpoint);
            self.arrivals.record(&affected, &id);
            if let Some(forge) = self.forges.values().find(|forge| forge.repository == affected.source) {
                self.oracle.record_success(delivery(&forge.connection, &forge.repository, MAIN), &id, self.now);
            }
            if status != 200 {
                self.oracle.record_failure(affected, &id, status, self.now);
                continue;
            }
            if affected.endpoint == CI {
                let build = Affected { is_build: true, ..affected.clone() };
                self.oracle.expect_build(build.clone(), &id, self.now);
                self.unfinished_builds.push((build, id.clone()));
            }
            self.oracle.record_success(affected, &id, self.now);
        }
    }

    async fn report_builds(&mut self) {
        for (build, commit) in std::mem::take(&mut self.unfinished_builds) {
            match self.build_behaviors.get(build.source.as_str()) {
                None | Some(BuildBehavior::Finish) => {
                    self.report(&build.source, &commit, StatusState::Success).await;
                    self.oracle.record_success(build, &commit, self.now);
                    continue;
                }
                Some(BuildBehavior::KeepRestarting) => self.report(&build.source, &commit, StatusState::Pending).await,
                Some(BuildBehavior::Ignore) => {}
            }
            self.unfinished_builds.push((build, commit));
        }
    }

    async fn report(&self, repository: &str, sha: &str, state: StatusState) {
        let sql = "SELECT repository_id FROM repositories WHERE name = $1";
        let repository_id = self.test.sql.query_one(sql, &[&repository]).await.unwrap().get(0);
        let status = NewStatus { sha, state, context: CI, description: None, target_url: None, creator: CI };
        statuses::insert(&self.test.database, repository_id, &status).await.unwrap().unwrap();
    }

    async fn run_checks(&mut self) {
        self.checker.run_once().await.unwrap();
        self.test.check_health().await;
        self.test.send_alerts().await;
        self.deliver().await;
    }
}

fn delivery(endpoint: &str, source: &str, ref_name: &str) -> Affected {
    Affected { endpoint: endpoint.into(), source: source.into(), ref_name: ref_name.into(), is_build: false }
}

/// The subject of a webhook, and its commit or the id of its event.
fn parse(request: &Request) -> (Affected, String) {
    let body: Value = serde_json::from_slice(&request.body).unwrap();
    let text = |pointer| body.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
    let endpoint = request.path.trim_start_matches('/').to_owned();
    let (source, id) = if endpoint == ORDERS { ("/type", "/id") } else { ("/repository/name", "/after") };
    (Affected { endpoint, source: text(source), ref_name: text("/ref"), is_build: false }, text(id))
}

fn status_for(responses: &Responses, affected: &Affected) -> u16 {
    let of_ref =
        |name: &str| responses.get(&(affected.endpoint.clone(), affected.source.clone(), name.to_owned())).copied();
    of_ref(&affected.ref_name).or(of_ref("")).unwrap_or(200)
}
