//! Backfills and bulk replays, whose steps the test runs itself.

use serde_json::Value;
use surehook_app::deliveries::replay;
use surehook_app::endpoints::backfill;
use surehook_app::jobs::{self, JobState};
use surehook_capture::routing::EventRouter;
use surehook_outbox::admin::jobs::JobSettings;
use surehook_outbox::admin::jobs::service::{JobService, LaneReleases};
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::jobs::step::JobDuties;
use surehook_outbox::store::jobs::{Stepped, step};
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, PeriodicTask as _};
use surehook_testkit::DEADLINE;

use crate::{TestApp, request, view};

impl TestApp {
    /// Runs every job to its end, and then routes the events that wait in held lanes, as a server's job service does.
    pub async fn run_jobs(&self) {
        loop {
            let stepped = step(&self.database, None, subject_of, "test", Some(&EventRouter)).await;
            match stepped.expect("the job step runs") {
                Stepped::Did { .. } => self.wake.wake(),
                Stepped::Nothing { due_in: Some(rate_limit) } => tokio::time::sleep(rate_limit).await,
                Stepped::Nothing { due_in: None } => break,
                Stepped::Failed { error, .. } => panic!("a job step failed: {error}"),
            }
        }
        let mut service = JobService {
            database: self.database.clone(),
            wake: self.wake.clone(),
            settings: JobSettings { subject_of, node: "test".into(), observer: None },
            duties: JobDuties::All,
            router: Some(&EventRouter),
            overdue_after: DEADLINE,
            releases: LaneReleases::default(),
        };
        while service.run_once(&LoopProgress::default()).await.expect("the lane is released") == NextRun::Now {}
    }

    /// Runs a backfill, given as the API's JSON, and returns the finished job.
    pub async fn backfill(&self, endpoint: &str, options: Value) -> Value {
        let backfill = backfill::start(&self.app, endpoint, request(options)).await.expect("the backfill starts");
        self.finish(backfill.started.job).await
    }

    /// Runs a bulk replay, given as the API's JSON, and returns the finished job.
    pub async fn replay_many(&self, options: Value) -> Value {
        let started = replay::start(&self.app, request(options)).await.expect("the replay starts");
        self.finish(started.job).await
    }

    async fn finish(&self, mut job: jobs::JobView) -> Value {
        while job.state == JobState::Running {
            job = jobs::advance(&self.app, job.job_id).await.expect("the job advances");
        }
        assert_eq!(job.state, JobState::Done, "{job:?}");
        self.wake.wake();
        view(job)
    }
}
