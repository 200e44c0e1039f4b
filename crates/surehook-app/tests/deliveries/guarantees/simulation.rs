//! Plays a story on a `TestApp`. Pushes are enqueued without Git, because the tests of capture cover their way there.
//!
//! Each step has a new worker, because a worker measures real time. No circuit stays open therefore.

use serde_json::{Value, json};
use surehook_app::endpoints::{self, probe};
use surehook_outbox::store::operate::{self, ReplaySettings, Replayed};
use surehook_outbox::{Wake, Worker, WorkerSettings};
use surehook_test_app::{TestApp, request};
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};
use uuid::Uuid;

use super::Seconds;
use super::oracle::{EndpointOracle, Findings};
use super::receiver::FaultyReceiver;
use super::story::{EndpointAction, EndpointKind, INVOICE, PUSH, REPOSITORY, StoryEvent, StoryStep};

const PROGRESS: &str = "
    SELECT EXISTS (SELECT FROM outbox_staged_events)
           OR EXISTS (SELECT FROM outbox_lanes AS l JOIN endpoints AS e USING (endpoint_id)
                       WHERE l.owner IS NOT NULL OR l.ready_at <= now() AND e.state = 'active') AS has_work,
           EXISTS (SELECT FROM outbox_windows WHERE worker_id = $1 AND opened_at IS NOT NULL) AS is_circuit_open";

struct Simulation {
    test: TestApp,
    endpoints: Vec<SimulatedEndpoint>,
    /// By number.
    events: Vec<StoryEvent>,
}

struct SimulatedEndpoint {
    kind: EndpointKind,
    receiver: FaultyReceiver,
    oracle: EndpointOracle,
    /// The number and id of each withheld event that has not been redelivered.
    withheld: Vec<(u64, Uuid, StoryEvent)>,
}

pub(super) async fn play(story: Vec<StoryStep>, prints_story: bool) -> Findings {
    let mut simulation = Box::pin(Simulation::start()).await;
    let mut findings = Findings::default();
    let ends_at = story.last().unwrap().at;
    for StoryStep { at, actions, events } in story {
        let print = |line: String| {
            if prints_story {
                println!("{at:>6} s  {line}");
            }
        };
        simulation.test.execute(&format!("CALL test_clock.advance_to({at})")).await;
        for (kind, action) in actions {
            print(format!("{kind:?}: {action:?}"));
            let endpoint = simulation.endpoints.iter_mut().find(|endpoint| endpoint.kind == kind).unwrap();
            Box::pin(endpoint.act(&simulation.test, action, at)).await;
        }
        for event in events {
            print(format!("event {}: {event:?}", simulation.events.len()));
            simulation.publish(event).await;
        }
        deliver(&simulation.test).await;
        let sql = "SELECT ARRAY(SELECT delivery_id::text FROM outbox_dlq)";
        let dead_ids: Vec<String> = simulation.test.sql.query_one(sql, &[]).await.unwrap().get(0);
        for endpoint in &mut simulation.endpoints {
            let log = endpoint.receiver.take_log();
            for request in &log {
                print(format!("{:?}: {} for event {}", endpoint.kind, request.status, request.number));
            }
            endpoint.oracle.judge_step(at, log, &dead_ids, &mut findings);
        }
    }
    let paged = Box::pin(simulation.endpoints_with_dead_letter_pages()).await;
    for SimulatedEndpoint { kind, oracle, .. } in &simulation.endpoints {
        oracle.judge_end(ends_at, &simulation.events, paged.contains(&json!(kind.name())), &mut findings);
    }
    findings
}

/// Sends everything that is due. A worker whose circuit opens is replaced.
pub(super) async fn deliver(test: &TestApp) {
    let statement = test.sql.prepare(PROGRESS).await.unwrap();
    let progress = async |worker_id: Uuid| test.sql.query_one(&statement, &[&worker_id]).await.unwrap();
    while progress(Uuid::nil()).await.get("has_work") {
        let worker = Worker::start(test.database.clone(), WorkerSettings::default(), Wake::polling_only());
        eventually(DEADLINE, async || {
            let row = progress(worker.id).await;
            (!row.get::<_, bool>("has_work") || row.get("is_circuit_open")).then_some(())
        })
        .await;
        worker.stop().await;
    }
}

impl Simulation {
    async fn start() -> Self {
        let test = TestApp::new().await;
        let mut endpoints = Vec::new();
        for kind in EndpointKind::ALL {
            let types = [PUSH, "order.*"];
            let options = match kind {
                EndpointKind::Always => json!({ "repository": "*", "event_types": types }),
                EndpointKind::Owned => json!({ "owner": "acme", "event_types": [PUSH, "order.*", INVOICE] }),
                EndpointKind::IfMissing | EndpointKind::Never => {
                    json!({ "repository": "*", "event_types": types, "expect_status": "ci", "send": kind.name() })
                }
            };
            let receiver = FaultyReceiver::start().await;
            test.add_endpoint(kind.name(), &receiver.server.url("/"), options).await;
            endpoints.push(SimulatedEndpoint {
                kind,
                receiver,
                oracle: EndpointOracle::new(kind),
                withheld: Vec::new(),
            });
        }
        test.execute(include_str!("clock.sql")).await;
        Self { test, endpoints, events: Vec::new() }
    }

    async fn publish(&mut self, event: StoryEvent) {
        let number = self.events.len() as u64;
        let id = Uuid::new_v4();
        let StoryEvent { aggregate, event_type, ref_name } = &event;
        let body = json!({ "number": number, "type": event_type, "ref": ref_name });
        let sql = if aggregate == REPOSITORY {
            format!(
                "SELECT outbox_enqueue_many(ARRAY['{event_type}'], ARRAY['{aggregate}'], ARRAY['{body}'::bytea],
                                            ARRAY['{id}'::uuid], ARRAY['{aggregate}'])"
            )
        } else {
            format!("SELECT outbox_publish('{event_type}', '{aggregate}', '{body}', '{id}')")
        };
        self.test.execute(&sql).await;
        for endpoint in &mut self.endpoints {
            if *event_type == INVOICE && endpoint.kind != EndpointKind::Owned {
                continue;
            }
            if endpoint.kind.withholds(&event) {
                endpoint.withheld.push((number, id, event.clone()));
            } else {
                endpoint.oracle.expect(number, event.clone());
            }
        }
        self.events.push(event);
    }

    async fn endpoints_with_dead_letter_pages(&self) -> Vec<Value> {
        let pager = Receiver::accepting().await;
        self.test.add_endpoint("pager", &pager.url("/"), json!({ "alerts": true })).await;
        self.test.send_alerts().await;
        deliver(&self.test).await;
        let mut names = Vec::new();
        for request in pager.requests() {
            let page: Value = serde_json::from_slice(&request.body).unwrap();
            if page["kind"] == "dead_letters" {
                names.extend_from_slice(page["subjects"].as_array().unwrap());
            }
        }
        names
    }
}

impl SimulatedEndpoint {
    async fn act(&mut self, test: &TestApp, action: EndpointAction, now: Seconds) {
        let name = self.kind.name();
        let change = async |settings: Value| {
            endpoints::update(&test.app, name, request(settings)).await.unwrap();
        };
        match action {
            EndpointAction::Break(fault) => self.receiver.fail(fault),
            EndpointAction::RecoverAfter(requests) => self.receiver.recover_after(requests),
            EndpointAction::Test => {
                probe::send(&test.app, name, probe::TestSubject::Ping, false).await.unwrap();
            }
            EndpointAction::Pause => {
                endpoints::pause(&test.app, name, "maintenance").await.unwrap();
                self.oracle.may_be_paused = true;
            }
            EndpointAction::Resume => {
                endpoints::resume(&test.app, name).await.unwrap();
                self.oracle.may_be_paused = false;
            }
            EndpointAction::ChangeUrl => {
                change(json!({ "url": self.receiver.server.url(&format!("/{now}")), "allow_private": true })).await;
            }
            EndpointAction::ChangeSecret => change(json!({ "secret": format!("whsec_{now:0>32}") })).await,
            EndpointAction::SendWithheld => self.send_withheld(test).await,
        }
    }

    /// Does nothing while the delivery is still pending.
    async fn send_withheld(&mut self, test: &TestApp) {
        let Some((_, event_id, _)) = self.withheld.last() else { return };
        let sql = "SELECT d.delivery_id FROM outbox_deliveries AS d JOIN outbox_lanes AS l USING (lane_id)
                     JOIN endpoints AS e USING (endpoint_id)
                    WHERE d.event_id = $1 AND e.name = $2 AND d.seq <= l.done_seq";
        let session = test.database.session().await.unwrap();
        let Some(row) = session.query_opt(sql, &[event_id, &self.kind.name()]).await.unwrap() else { return };
        drop(session);
        let queued = operate::redeliver(&test.database, row.get(0), &ReplaySettings::default()).await.unwrap();
        assert!(matches!(queued, Replayed::Appended { .. }), "{queued:?}");
        let (number, _, event) = self.withheld.pop().unwrap();
        self.oracle.expect(number, event);
    }
}
