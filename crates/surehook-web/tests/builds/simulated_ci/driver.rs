//! Plays one seed: carries out the story, loses webhooks, lets time pass, and records what happens.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use surehook_testkit::receiver::Receiver;
use surehook_testkit::rng::SeededRng;

use super::ci::{CiRules, REPORT_DELAY_S, SimulatedCi};
use super::forge::{APP, StoryRepository};
use super::installation::{DEADLINE_S, Installation};
use super::people::{Action, CommitNumber, RefChange, Step, Story};
use super::record::{Moment, Origin, PagedBuild, Record, Setup, Update, Verdict};

/// The time between the first scene and the connection of surehook.
const HISTORY_AGE_S: u64 = 7_200;
/// Longer than surehook leaves a push or a pull request to the forge's webhook.
const HOOK_WAIT_S: u64 = 15;
const ROUND_S: u64 = 5;
const ROUNDS_MAX: usize = 20;
/// Longer than a build can wait in a queue.
const DEADLINES_MAX: usize = 20;

pub(super) async fn play(seed: u64) -> Record {
    let mut rng = SeededRng::new(seed);
    let setup = Setup::draw(rng.split());
    let rules = CiRules::draw(rng.split());
    let story = Story::draw(rng.split());
    let surehook = Box::pin(Installation::start()).await;
    let repository = StoryRepository::create(&surehook.site, story.commits).await;
    let ci = Arc::new(Mutex::new(SimulatedCi::new(rules, repository.commit_ids.clone())));
    let served = Arc::clone(&ci);
    let ci_host = Receiver::start(move |request| served.lock().respond_to_surehook(request)).await;
    let mut driver = Driver {
        rng,
        setup,
        rules,
        surehook,
        repository,
        ci,
        ci_host,
        updates: Vec::new(),
        paged: Vec::new(),
        paged_events: BTreeSet::new(),
    };
    driver.note(&format!("{setup:?}"));
    driver.note(&format!("{rules:?}"));
    Box::pin(driver.play_history(&story.scenes[0])).await;
    for steps in &story.scenes[1..] {
        Box::pin(driver.play_scene(steps)).await;
        Box::pin(driver.pass_deadlines()).await;
    }
    driver.finish().await
}

struct Driver {
    rng: SeededRng,
    setup: Setup,
    rules: CiRules,
    surehook: Installation,
    repository: StoryRepository,
    ci: Arc<Mutex<SimulatedCi>>,
    ci_host: Receiver,
    updates: Vec<Update>,
    paged: Vec<PagedBuild>,
    paged_events: BTreeSet<String>,
}

impl Driver {
    async fn play_history(&mut self, steps: &[Step]) {
        for step in steps {
            self.act(step, false).await;
        }
        self.wait(HISTORY_AGE_S).await;
        self.note("surehook is connected");
        self.surehook.connect(self.setup, &self.ci_host.url("/hook"), self.rules.is_woodpecker).await;
        self.wait(DEADLINE_S).await;
        self.surehook.poll_now().await;
    }

    async fn play_scene(&mut self, steps: &[Step]) {
        self.ci.lock().now.scene += 1;
        self.ci.lock().now.poll_period += 1;
        // With `always`, a delayed webhook is the first one, and is sent whatever people have done meanwhile.
        let is_prompt = self.setup.send == "always" || !self.rng.one_in(3);
        let sends_hooks = self.setup.has_hook && is_prompt;
        self.note(if is_prompt {
            "-- a new scene"
        } else {
            "-- a new scene, which surehook sees late and without hooks"
        });
        for step in steps {
            // No poll can find a push that was undone before it.
            if matches!(&step.action, Action::Change(changes) if changes[0].is_forced) {
                self.observe(sends_hooks).await;
            }
            self.act(step, sends_hooks).await;
            if is_prompt {
                self.observe(sends_hooks).await;
            }
        }
        self.observe(sends_hooks).await;
    }

    async fn act(&mut self, step: &Step, sends_hooks: bool) {
        self.wait(step.pause_s).await;
        self.ci.lock().now.step += 1;
        match &step.action {
            Action::Change(changes) => {
                for change in changes {
                    self.change_ref(change, sends_hooks).await;
                }
            }
            Action::RunByHand(head) => self.ci.lock().run_by_hand(*head),
            Action::RollBack(head) => self.ci.lock().roll_back(*head),
            Action::Approve => self.ci.lock().approve(),
        }
    }

    async fn change_ref(&mut self, change: &RefChange, sends_hooks: bool) {
        let at = self.now();
        let mock = &self.surehook.site.mock;
        let webhooks = self.repository.apply(mock, change, self.surehook.timestamp(at.time_s));
        let request = webhooks.iter().find_map(|(event, body)| self.ci.lock().evaluate(event, body));
        let verdict = request.as_ref().map_or(Verdict::NoPipeline, |request| request.verdict);
        let is_connected = at.scene > 0;
        let is_lost = self.rng.one_in(2) && self.setup.has_losses && is_connected && verdict == Verdict::Build;
        let context = self.rules.context_for(&change.ref_name);
        let update = Update { change: change.clone(), at, verdict, context, is_lost };
        self.note(&self.describe(&update));
        self.updates.push(update);

        let is_sent_by_surehook = is_connected && self.setup.send == "always";
        match (request, is_sent_by_surehook, is_lost) {
            (Some(request), false, false) => self.ci.lock().receive(&request, Origin::Forge),
            (_, true, true) => self.ci.lock().losing.push(change.ref_name.clone()),
            _ => {}
        }
        if self.setup.has_unrelated_service {
            // The service also scans the previous head again, to compare the two.
            for commit in change.before.into_iter().chain([change.after]) {
                let link = json!({ "target_url": format!("https://scanner.example.com/scans/{}", at.step) });
                mock.add_status_with(APP, &self.repository.commit_ids[commit], "scanner/licenses", "success", link);
            }
        }
        if sends_hooks {
            for (event, body) in webhooks {
                assert_eq!(mock.send_hook(event, body.to_string()).await.status, 202);
            }
        }
    }

    /// Lets surehook find the new updates. After a hook, it has them before their first status, and otherwise after it.
    async fn observe(&mut self, has_hooks: bool) {
        let period = self.now().poll_period;
        let new = Vec::from_iter(self.updates.iter().filter(|update| update.at.poll_period == period));
        if new.is_empty() {
            return;
        }
        self.wait(if has_hooks { 1 } else { HOOK_WAIT_S }).await;
        self.note("  surehook polls");
        self.surehook.poll_now().await;
        if !has_hooks && self.setup.has_hook {
            self.wait(HOOK_WAIT_S).await;
            self.surehook.poll_if_due().await;
        }
        if !has_hooks && new.iter().any(|update| update.change.pull.is_some()) {
            self.surehook.site.test.compare_pull_requests().await;
        }
        self.deliver().await;
        self.ci.lock().now.poll_period += 1;
    }

    /// Lets time pass until no build is expected, and any deadline for a result has passed.
    async fn pass_deadlines(&mut self) {
        self.wait(REPORT_DELAY_S).await;
        self.surehook.check_builds().await;
        let mut is_result_overdue = !self.setup.has_result_deadline;
        for _ in 0..DEADLINES_MAX {
            self.wait(DEADLINE_S).await;
            self.surehook.poll_now().await;
            let builds = self.settle().await;
            if has_state(&builds, "expected") {
                continue;
            }
            if is_result_overdue || !has_state(&builds, "running") {
                return;
            }
            is_result_overdue = true;
        }
        panic!("a build stays expected:\n{}", self.ci.lock().log.join("\n"));
    }

    /// Runs the loops until they have nothing to do, and returns the builds.
    async fn settle(&mut self) -> Vec<Value> {
        for round in 0..ROUNDS_MAX {
            let requests = self.surehook.site.mock.counts();
            self.wait(ROUND_S).await;
            self.surehook.poll_if_due().await;
            self.surehook.read_statuses().await;
            self.surehook.check_builds().await;
            let has_delivered = self.deliver().await;
            let builds = self.surehook.site.test.builds(json!({})).await;
            self.page(&builds).await;
            let is_idle = round > 0 && !has_delivered && requests == self.surehook.site.mock.counts();
            if is_idle || !has_state(&builds, "expected") {
                return builds;
            }
        }
        panic!("surehook keeps making requests:\n{}", self.ci.lock().log.join("\n"));
    }

    /// The health checks are expensive, so they run only when a further build is missing.
    async fn page(&mut self, builds: &[Value]) {
        let mut missing = Vec::from_iter(builds.iter().filter(|build| build["state"] == "missing"));
        missing.retain(|build| !self.paged_events.contains(build["event_id"].as_str().unwrap()));
        if missing.is_empty() {
            return;
        }
        self.surehook.send_pages().await;
        if !self.surehook.has_open_page() {
            return;
        }
        for build in missing {
            let (ref_name, commit) = self.subject(build);
            self.note(&format!("  PAGE for {ref_name} c{commit}"));
            self.paged.push(PagedBuild { ref_name, commit, at: self.now() });
            self.paged_events.insert(build["event_id"].as_str().unwrap().to_owned());
        }
    }

    /// Updates the CI server's clock first, so that no status is dated before its webhook.
    async fn deliver(&self) -> bool {
        self.wait(1).await;
        self.surehook.deliver().await
    }

    /// Advances the clocks, and reports the statuses of that period with their own times.
    async fn wait(&self, seconds: u64) {
        let time_s = self.surehook.advance_to(self.now().time_s + seconds).await;
        let mut ci = self.ci.lock();
        ci.now.time_s = time_s;
        for status in ci.take_due_statuses() {
            let pipeline = &ci.pipelines[status.pipeline];
            let fields = json!({
                "created_at": self.surehook.timestamp(status.at_s).to_string(),
                "description": status.description,
                "target_url": self.ci_host.url(&format!("/repos/1/pipeline/{}/1", status.pipeline)),
            });
            let id = &self.repository.commit_ids[pipeline.commit];
            self.surehook.site.mock.add_status_with(APP, id, pipeline.context, status.state, fields);
        }
    }

    async fn finish(self) -> Record {
        self.note("-- surehook's builds");
        for build in self.surehook.site.test.builds(json!({})).await.iter().rev() {
            let (ref_name, commit) = self.subject(build);
            let words = Vec::from_iter(["state", "reason"].iter().filter_map(|field| build[*field].as_str()));
            self.note(&format!("  {ref_name} c{commit}: {}", words.join(", ")));
        }
        let Self { setup, updates, paged, ci, .. } = self;
        let ci = ci.lock();
        let (pipelines, declined, log) = (ci.pipelines.clone(), ci.declined.clone(), ci.log.clone());
        Record { setup, updates, pipelines, declined, paged, log }
    }

    fn subject(&self, build: &Value) -> (String, CommitNumber) {
        let commit = self.repository.commit_ids.iter().position(|id| build["commit"] == *id).unwrap();
        (build["ref"].as_str().unwrap().to_owned(), commit)
    }

    fn describe(&self, update: &Update) -> String {
        let RefChange { ref_name, after, .. } = &update.change;
        let how = match (update.change.pull, update.change.before) {
            (Some(pull), _) => format!("{} at", pull.action),
            (None, None) => "is created at".to_owned(),
            (None, Some(before)) if update.change.is_forced => format!("is forced back from c{before} to"),
            (None, Some(before)) => format!("moves from c{before} to"),
        };
        let marker = if update.change.has_skip_marker { " [skip ci]" } else { "" };
        let commits = self.repository.describe(&update.change.commits);
        let loss = if update.is_lost { ", but its webhook is LOST" } else { "" };
        format!("{ref_name} {how} c{after}{marker} ({commits}): {:?}{loss}", update.verdict)
    }

    fn now(&self) -> Moment {
        self.ci.lock().now
    }

    fn note(&self, text: &str) {
        self.ci.lock().note(text);
    }
}

fn has_state(builds: &[Value], state: &str) -> bool {
    builds.iter().any(|build| build["state"] == state)
}
