//! Seeded stories of a new repository with path filters, stages, matrices, cancellations, reruns and force pushes.
//!
//! The oracle is `world`, which has hidden the bugs, and the requests that the hook gets:
//!
//! - No commit is sent with a bug that a job has reported or was started to find, or that its own build will find.
//! - Once the CI server is idle, a clean head on which every job has succeeded has been sent.
//!
//! `SUREHOOK_SEEDS` selects other seeds, such as `0..100` or `17`.

mod world;

use serde_json::json;
use surehook_test_app::TestApp;
use surehook_testkit::git::Checkout;
use surehook_testkit::rng::selected_seeds;

use self::world::{Change, World};
use super::{Stage, hosted};

const DEFAULT_SEEDS: &[u64] = &[0, 1];
const ROUNDS: usize = 3;
const PUSHES_PER_ROUND: usize = 3;
const TICK_S: u32 = 60;
/// Longer than the endpoint's start deadline.
const QUIET_S: u32 = 600;

/// Clears every commit whose own build has passed, as release 0.12.0 does.
const IGNORE_HOLDS: &str = "
    CREATE FUNCTION clear() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.state := 'cleared'; RETURN NEW; END $$;
    CREATE TRIGGER ignore_holds BEFORE UPDATE OF state ON deployments FOR EACH ROW WHEN (NEW.lacks_proof)
        EXECUTE FUNCTION clear()";

struct Story<'a> {
    world: World,
    stage: Stage<'a>,
    work: Checkout<'a>,
    /// By their numbers in the world.
    commits: Vec<String>,
    /// The commits that the hook has got, which have all been judged.
    sent: Vec<String>,
    log: Vec<String>,
}

#[tokio::test]
async fn no_known_bug_is_sent_and_every_clean_head_is() {
    let mut failed_seeds = Vec::new();
    for seed in selected_seeds(DEFAULT_SEEDS) {
        if let Err(story) = Box::pin(play(&TestApp::new().await, seed)).await {
            println!("{story}\n");
            failed_seeds.push(seed);
        }
    }
    assert!(failed_seeds.is_empty(), "repeat a seed with SUREHOOK_SEEDS=NUMBER: {failed_seeds:?}");
}

#[tokio::test]
async fn the_oracle_objects_to_a_gate_that_needs_only_a_passed_build() {
    for seed in selected_seeds(DEFAULT_SEEDS) {
        let test = TestApp::new().await;
        test.execute(IGNORE_HOLDS).await;
        if let Err(story) = Box::pin(play(&test, seed)).await {
            assert!(story.contains("was sent with"), "{story}");
            println!("{story}");
            return;
        }
    }
    panic!("these seeds deploy no bug, even without the holds");
}

/// The error has the story up to its violation.
async fn play(test: &TestApp, seed: u64) -> Result<(), String> {
    let (mut stage, work) = hosted(test, "if-passed", json!({})).await;
    stage.assumes_history = false;
    let _worker = test.start_worker();

    let world = World::new(seed);
    let log = vec![world.describe()];
    let mut story = Story { world, stage, work, commits: Vec::new(), sent: Vec::new(), log };
    let outcome = story.play().await;
    outcome.map_err(|violation| format!("{}\nseed {seed}: {violation}", story.log.join("\n")))
}

impl Story<'_> {
    async fn play(&mut self) -> Result<(), String> {
        for _ in 0..ROUNDS {
            for _ in 0..PUSHES_PER_ROUND {
                let change = self.world.push_change();
                self.push(change).await;
                self.tick().await?;
                while self.world.one_in(2) {
                    self.world.intervene();
                    self.tick().await?;
                }
            }
            self.rest().await?;
        }

        let change = self.world.push_repair();
        self.push(change).await;
        self.rest().await?;
        assert!(self.world.must_send_head(), "the repair has passed");
        Ok(())
    }

    async fn push(&mut self, Change { parent, directories }: Change) {
        let number = self.commits.len();
        self.log.push(format!("push {number} on {parent:?} changes {directories:?}"));
        if let Some(parent) = parent.filter(|parent| parent + 1 != number) {
            self.work.ok(["reset", "--quiet", "--hard", &self.commits[parent]]).await;
        }

        let mut commit = String::new();
        for directory in directories {
            commit = self.work.commit(&format!("{directory}/file"), &number.to_string()).await;
        }
        self.commits.push(commit);
        self.stage.test.push(&self.work, "+HEAD:refs/heads/main").await;
    }

    async fn tick(&mut self) -> Result<(), String> {
        self.pass_time(TICK_S).await;
        let insert = "INSERT INTO commit_statuses (repository_id, sha, context, state, description, creator)
                      SELECT repository_id, $1, $2, $3, nullif($4, ''), 'ci' FROM repositories";
        for posted in self.world.tick() {
            self.log.push(format!("  {} is {} on {}", posted.context, posted.state, posted.commit));
            let commit = &self.commits[posted.commit];
            let inserted = self
                .stage
                .test
                .sql
                .execute(insert, &[commit, &posted.context, &posted.state, &posted.description])
                .await;
            inserted.unwrap();
        }
        self.judge_requests().await
    }

    /// Lets the CI server finish, and every wait for a further check end.
    async fn rest(&mut self) -> Result<(), String> {
        while !self.world.is_idle() {
            self.tick().await?;
        }
        self.pass_time(QUIET_S).await;
        self.judge_requests().await?;

        let head = self.commits.last().unwrap();
        if self.world.must_send_head() && self.sent.last() != Some(head) {
            return Err(format!("the clean head is not sent, but {}", self.stage.shown(head).await));
        }
        Ok(())
    }

    /// Every commit is new, so its statuses count for its push whatever their times are.
    async fn pass_time(&mut self, seconds: u32) {
        self.log.push(format!("{seconds} s later"));
        let age = format!(
            "UPDATE commit_statuses SET created_at = created_at - interval '{seconds} seconds';
             UPDATE deployments SET revision = revision + 1, due_at = now(), decided_at = NULL WHERE due_at IS NOT NULL"
        );
        self.stage.test.execute(&age).await;
    }

    async fn judge_requests(&mut self) -> Result<(), String> {
        for commit in self.stage.sent().await.split_off(self.sent.len()) {
            let number = self.commits.iter().position(|known| *known == commit).unwrap();
            self.log.push(format!("the hook gets {number}"));
            if let Some(bug) = self.world.objection(number) {
                return Err(format!("commit {number} was sent with {bug}"));
            }
            self.sent.push(commit);
        }
        Ok(())
    }
}
