//! Plays the steps that lead to a state.

use serde_json::Value;
use surehook_test_app::DeadlineCheck;
use surehook_testkit::receiver::MockResponse;
use tokio_util::sync::CancellationToken;

use super::commands::Actor;
use super::stage::Stage;
use super::states::State;

const REGISTER_WORKER: &str = "
    INSERT INTO outbox_workers (worker_id, node) SELECT gen_random_uuid(), '' WHERE NOT EXISTS (SELECT FROM outbox_workers);
    UPDATE outbox_workers SET node = 'server-1', heartbeat_at = now()";

pub(super) enum Step {
    /// Causes the next event, and makes its delivery the one that the row is about.
    EmitSubject,
    Emit,
    /// Runs a worker until it has nothing to do. From now on, the receiver responds with this status.
    Deliver(u16),
    /// Leaves the database as it was while the receiver held a request.
    HoldRequest,
    /// An administrator's command.
    Run(&'static str),
    RunAsOwner(&'static str),
    /// Changes the endpoint's settings.
    Set(Value),
    /// Reports a status of the commit with this index.
    Report {
        commit: usize,
        state: &'static str,
        description: &'static str,
    },
    /// Also sends the rescue or the deployment that follows from the check.
    CheckBuilds {
        hours_later: u32,
    },
    Wait {
        seconds: u32,
    },
    Sql(&'static str),
}

pub(super) async fn arrange(stage: &mut Stage<'_>, state: State) {
    stage.reset().await;
    // A second check would count as a restart of the server.
    let mut check = None;
    for step in state.steps() {
        Box::pin(play(stage, &mut check, step)).await;
    }
    stage.name_deliveries().await;

    // Otherwise every time would read "now".
    stage.advance(2).await;

    // A real worker would change the state while it is recorded.
    if state != State::NoWorker {
        stage.test.execute(REGISTER_WORKER).await;
    }
}

async fn play<'a>(stage: &mut Stage<'a>, check: &mut Option<DeadlineCheck<'a>>, step: Step) {
    match step {
        Step::EmitSubject => Box::pin(stage.emit_subject()).await,
        Step::Emit => Box::pin(stage.emit()).await,
        Step::Deliver(code) => {
            // The first retry after a 503 would otherwise be due before the row is recorded.
            let headers = if code == 503 { vec![("retry-after".to_owned(), "600".to_owned())] } else { Vec::new() };
            stage.receiver.respond_to_all(MockResponse::Status { code, headers, body: Vec::new() });
            Box::pin(stage.settle()).await;
        }
        Step::HoldRequest => hold_request(stage).await,
        Step::Run(command) => {
            stage.name_deliveries().await;
            stage.run(Actor::Administrator, command).await;
        }
        Step::RunAsOwner(command) => stage.run(Actor::Owner, command).await,
        Step::Set(settings) => stage.set(settings).await,
        Step::Report { commit, state, description } => stage.report(commit, state, description).await,
        Step::CheckBuilds { hours_later } => {
            let check = match check {
                Some(check) => check,
                None => check.insert(Box::pin(stage.test.start_deadline_check()).await),
            };
            Box::pin(check.states_without_waiting(hours_later)).await;
            Box::pin(stage.settle()).await;
        }
        Step::Wait { seconds } => stage.advance(seconds).await,
        Step::Sql(statements) => stage.test.execute(statements).await,
    }
}

async fn hold_request(stage: &Stage<'_>) {
    let release = CancellationToken::new();
    stage.receiver.respond_to_all(MockResponse::Held(release.clone(), Box::new(MockResponse::status(200))));

    let earlier = stage.receiver.requests().len();
    let worker = stage.test.start_worker();
    stage.receiver.wait_for(earlier + 1).await;
    stage.save("in flight").await;
    release.cancel();
    worker.stop().await;

    stage.restore("in flight").await;
    stage.receiver.respond_to_all(MockResponse::status(200));
}
