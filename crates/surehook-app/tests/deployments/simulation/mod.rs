//! Seeded stories of a repository on GitHub, with workflows, path filters, stages, matrices, allowed failures,
//! cancellations, reruns and force pushes.
//!
//! The oracle is `world`, which has hidden the bugs, and the requests that the hook gets:
//!
//! - No commit is sent with a bug that a run has reported or was started to find, or that its own build will find.
//! - Once the CI is idle, a clean head on which every check has succeeded has been sent.
//!
//! No time is waited for: the forge's clock moves forward, and the stored times move back. `SUREHOOK_SEEDS` selects other
//! seeds, such as `0..100` or `17`.

mod github;
mod workflows;
mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use surehook_app::builds::read_forges;
use surehook_test_app::ForgeSite;
use surehook_testkit::forge::Dialect;
use surehook_testkit::rng::selected_seeds;

use self::github::{APP, Github};
use self::workflows::Setup;
use self::world::{Change, World};
use super::{IS_SETTLED, Stage};
use crate::forges::new_site;

/// One of each [`Setup`].
const DEFAULT_SEEDS: &[u64] = &[8, 6, 1];
const EARLIER_BUILDS: usize = 3;
const PUSHES: usize = 4;
const TICK: Duration = Duration::from_mins(1);
/// Longer than the endpoint's start deadline.
const QUIET: Duration = Duration::from_mins(10);

/// What a webhook about a status or a run does.
const REQUEST_READ: &str = "
    INSERT INTO status_reads (repository_id, sha, requested_at) SELECT repository_id, $1, clock_timestamp() FROM repositories
        ON CONFLICT (repository_id, sha) DO UPDATE SET requested_at = excluded.requested_at, changed_at = excluded.changed_at";

/// Clears every commit whose own build has passed, as release 0.12.0 does.
const IGNORE_HOLDS: &str = "
    CREATE FUNCTION clear() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.state := 'cleared'; RETURN NEW; END $$;
    CREATE TRIGGER ignore_holds BEFORE UPDATE OF state ON deployments FOR EACH ROW WHEN (NEW.lacks_proof)
        EXECUTE FUNCTION clear()";

struct Story<'a> {
    world: World,
    github: Github<'a>,
    site: &'a ForgeSite,
    stage: Stage<'a>,
    /// The time that has passed in the world, and not yet in the database.
    clock_lag: Duration,
    /// The commits with news that surehook has not got.
    unread: BTreeSet<usize>,
    /// The commits that the hook has got, which have all been judged.
    sent: Vec<String>,
    log: Vec<String>,
}

#[derive(Debug)]
enum Violation {
    BugSent { commit: usize, bug: String },
    CleanHeadHeld { shown: String },
}

#[tokio::test]
async fn no_known_bug_is_sent_and_every_clean_head_is() {
    let mut failed_seeds = Vec::new();
    for seed in selected_seeds(DEFAULT_SEEDS) {
        if Box::pin(play(&new_site(Dialect::Github).await, seed)).await.is_err() {
            failed_seeds.push(seed);
        }
    }
    assert!(failed_seeds.is_empty(), "repeat a seed with SUREHOOK_SEEDS=NUMBER: {failed_seeds:?}");
}

#[tokio::test]
async fn the_oracle_objects_to_a_gate_that_needs_only_a_passed_build() {
    for seed in selected_seeds(DEFAULT_SEEDS) {
        let site = new_site(Dialect::Github).await;
        site.test.execute(IGNORE_HOLDS).await;
        if let Err(violation) = Box::pin(play(&site, seed)).await {
            assert!(matches!(violation, Violation::BugSent { .. }), "{violation}");
            return;
        }
    }
    panic!("these seeds deploy no bug, even without the holds");
}

/// Prints the story up to a violation.
async fn play(site: &ForgeSite, seed: u64) -> Result<(), Violation> {
    let mut world = World::new(seed);
    let mut github = Github::new(&site.mock, &world.workflows);
    if world.setup != Setup::NewRepository {
        build_earlier_commits(&mut world, &mut github);
    }

    site.connect(json!({})).await;
    site.test.execute(include_str!("pass_time.sql")).await;
    let glob = if world.setup == Setup::SelectedTests { "test*" } else { "*" };
    let mut stage = Stage::new(&site.test, "if-passed", json!({ "expect_status": glob, "branches": ["main"] })).await;
    stage.assumes_history = false;
    let _worker = site.test.start_worker();

    let mut story = Story {
        world,
        github,
        site,
        stage,
        clock_lag: Duration::ZERO,
        unread: BTreeSet::new(),
        sent: Vec::new(),
        log: Vec::new(),
    };
    let outcome = story.play().await;
    if let Err(violation) = &outcome {
        println!("{}\nseed {seed}, {:?}: {violation}\n", story.log.join("\n"), story.world.setup);
    }
    outcome
}

/// They pass before surehook follows the repository.
fn build_earlier_commits(world: &mut World, github: &mut Github<'_>) {
    for _ in 0..EARLIER_BUILDS {
        github.push(&world.push_repair());
        while !world.is_idle() {
            for event in world.tick() {
                github.show(&event, &world.workflows[event.workflow]);
            }
            github.pass_time(TICK);
        }
    }
}

impl Story<'_> {
    async fn play(&mut self) -> Result<(), Violation> {
        for _ in 0..PUSHES {
            let change = self.world.push_change();
            self.push(&change).await?;
            while self.world.one_in(2) {
                self.world.intervene();
                self.tick().await?;
            }
            if self.world.one_in(3) {
                self.rest().await?;
            }
        }

        // The repair must not cancel the last runs, whose head may be sent or held wrongly.
        self.rest().await?;
        let change = self.world.push_repair();
        self.push(&change).await?;
        self.rest().await?;
        assert!(self.world.must_send_head(), "the repair has passed");
        Ok(())
    }

    async fn push(&mut self, change: &Change) -> Result<(), Violation> {
        let number = self.github.commits.len();
        self.log.push(format!("push {number} on {:?} changes {:?}", change.parent, change.directories));
        self.github.push(change);
        self.unread.insert(number);

        self.catch_up_clock().await;
        self.site.fetch(APP).await;
        self.stage.decide_until(IS_SETTLED).await;
        self.stage.check.try_once().await.unwrap();
        self.tick().await
    }

    /// Lets the CI finish, and every wait for a further check end.
    async fn rest(&mut self) -> Result<(), Violation> {
        while !self.world.is_idle() {
            self.tick().await?;
        }
        // A decision after the deadline can ask for another read of the forge.
        for span in [QUIET, TICK] {
            if self.sent.last() != self.github.commits.last() {
                self.pass_time(span);
                self.decide().await?;
            }
        }

        let head = self.github.commits.last().unwrap();
        if self.world.must_send_head() && self.sent.last() != Some(head) {
            return Err(Violation::CleanHeadHeld { shown: self.stage.shown(head).await });
        }
        Ok(())
    }

    /// Decisions take most of a story's time. So surehook gets the news only when a run ends, unless the head has a bug
    /// that any news could let through.
    async fn tick(&mut self) -> Result<(), Violation> {
        self.pass_time(TICK);
        let mut has_run_ended = false;
        for event in self.world.tick() {
            let workflow = &self.world.workflows[event.workflow];
            let job = event.job.as_deref().unwrap_or("the run");
            self.log.push(format!("  on {}, {} / {job}: {}", event.commit, workflow.name, event.state));
            self.github.show(&event, workflow);
            self.unread.insert(event.commit);
            has_run_ended |= event.job.is_none() && event.state != "pending";
        }

        let is_head_broken = self.world.objection(self.github.commits.len() - 1).is_some();
        if has_run_ended || (is_head_broken && !self.unread.is_empty()) {
            self.decide().await?;
        }
        Ok(())
    }

    /// Lets surehook read the commits that have news, and decide.
    async fn decide(&mut self) -> Result<(), Violation> {
        let test = &self.site.test;
        self.catch_up_clock().await;
        for commit in std::mem::take(&mut self.unread) {
            test.sql.execute(REQUEST_READ, &[&self.github.commits[commit]]).await.unwrap();
        }

        read_forges(&test.database, test.storage.storage_id).await.unwrap();
        self.stage.check.try_once().await.unwrap();
        self.stage.decide_until(IS_SETTLED).await;
        self.judge_requests()
    }

    fn pass_time(&mut self, span: Duration) {
        self.log.push(format!("{span:?} later"));
        self.github.pass_time(span);
        self.clock_lag += span;
    }

    async fn catch_up_clock(&mut self) {
        let lag = std::mem::take(&mut self.clock_lag);
        if !lag.is_zero() {
            self.site.test.execute(&format!("SELECT pass_time('{} seconds')", lag.as_secs())).await;
        }
    }

    fn judge_requests(&mut self) -> Result<(), Violation> {
        for request in &self.stage.hook.requests()[self.sent.len()..] {
            let body: Value = serde_json::from_str(request.text()).unwrap();
            let commit = self.github.commits.iter().position(|known| body["after"] == **known).unwrap();
            self.log.push(format!("the hook gets {commit}"));
            if let Some(bug) = self.world.objection(commit) {
                return Err(Violation::BugSent { commit, bug });
            }
            self.sent.push(self.github.commits[commit].clone());
        }
        Ok(())
    }
}

impl std::fmt::Display for Violation {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::BugSent { commit, bug } => write!(formatter, "commit {commit} was sent with {bug}"),
            Self::CleanHeadHeld { shown } => write!(formatter, "the clean head is not sent, but {shown}"),
        }
    }
}
