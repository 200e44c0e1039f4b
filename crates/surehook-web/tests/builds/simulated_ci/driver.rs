//! Plays one seed: carries out the story, loses webhooks, lets time pass, and records what happens.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::{Value, json};
use surehook_testkit::receiver::Receiver;
use surehook_testkit::rng::SeededRng;

use super::ci::{CiRules, REPORT_DELAY_S, SimulatedCi};
use super::forge::{APP, StoryRepository};
use super::installation::{DEADLINE_S, Installation};
use super::people::{Action, CommitNumber, Intent, MAIN, People, RefChange};
use super::record::{Moment, Origin, PagedBuild, Record, Setup, Update, Verdict};

/// The time between the first scene and the connection of surehook.
const HISTORY_AGE_S: u64 = 7_200;
/// Longer than surehook leaves a push or a pull request to the forge's webhook.
const HOOK_WAIT_S: u64 = 15;
const SCENES: usize = 3;
/// Ends a loop of rescues, which the oracle then reports.
const RELEASES_MAX: usize = 6;
/// Within the time before a retry in which surehook reads the statuses again.
const RETRY_DELAY_S: u64 = 9;
const ROUND_S: u64 = 5;
const ROUNDS_MAX: usize = 20;
/// Longer than a build can wait in a queue.
const DEADLINES_MAX: usize = 20;

pub(super) async fn play(seed: u64) -> Record {
    let mut rng = SeededRng::new(seed);
    let setup = Setup::draw(rng.split());
    let mut rules = CiRules::draw(rng.split());
    // If surehook sends every push and knows no pusher, a pipeline's own push needs a skip marker.
    rules.has_bot &= setup.has_hook || setup.send != "always";
    let people = People::new(rng.split());
    let surehook = Box::pin(Installation::start()).await;
    surehook.advance_to(0).await;
    surehook.site.mock.create(APP);
    let ci = Arc::new(Mutex::new(SimulatedCi::new(rules)));
    let served = Arc::clone(&ci);
    let ci_host = Receiver::start(move |request| served.lock().respond_to_surehook(request)).await;
    let mut driver = Driver {
        rng,
        setup,
        rules,
        surehook,
        people,
        repository: StoryRepository::default(),
        ci,
        ci_host,
        updates: Vec::new(),
        paged: Vec::new(),
        missing: 0,
        releases: 0,
        is_prompt: false,
    };
    driver.note(&format!("{setup:?}"));
    driver.note(&format!("{rules:?}"));
    Box::pin(driver.play_history()).await;
    for scene in 1..=SCENES {
        Box::pin(driver.play_scene()).await;
        Box::pin(driver.pass_deadlines()).await;
        if scene < SCENES {
            Box::pin(driver.close_incident()).await;
        }
    }
    Box::pin(driver.finish()).await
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
    people: People,
    /// The number of missing builds when pages were last sent.
    missing: i64,
    releases: usize,
    /// In this scene, surehook sees each update before the next.
    is_prompt: bool,
}

impl Driver {
    async fn play_history(&mut self) {
        for intent in self.people.draw_history() {
            self.pause().await;
            self.act(intent).await;
        }
        self.wait(HISTORY_AGE_S).await;
        self.note("surehook is connected");
        self.surehook.connect(self.setup, &self.ci_host.url("/hook"), self.rules.is_woodpecker).await;
        self.wait(DEADLINE_S).await;
        self.surehook.poll_now().await;
    }

    async fn play_scene(&mut self) {
        let intents = self.people.draw_scene();
        self.ci.lock().now.scene += 1;
        self.ci.lock().now.poll_period += 1;
        // With `always`, a delayed webhook is the first one, and is sent whatever people have done meanwhile.
        let can_be_late =
            self.setup.send != "always" || (matches!(intents[..], [_, Intent::Note]) && !self.rules.has_bot);
        self.is_prompt = !(can_be_late && self.rng.one_in(if self.setup.send == "always" { 2 } else { 3 }));
        self.note(if self.is_prompt {
            "-- a new scene"
        } else {
            "-- a new scene, which surehook sees late and without hooks"
        });
        for intent in intents {
            self.pause().await;
            // No poll can find a push that was undone before it.
            if matches!(intent, Intent::ForceBack) {
                self.observe().await;
            }
            self.act(intent).await;
            if self.is_prompt {
                self.observe().await;
            }
        }
        self.observe().await;
    }

    async fn pause(&mut self) {
        let seconds = *self.rng.pick(&[10, 70]);
        if self.release_within(seconds).await && self.is_prompt {
            self.observe().await;
        }
        self.wait(seconds).await;
    }

    /// Lets the bot push, if a pipeline comes to that within this time.
    async fn release_within(&mut self, seconds: u64) -> bool {
        let release_at_s = self.people.head(MAIN).and_then(|head| self.ci.lock().release_at_s(head));
        let delay_s = release_at_s.map(|at_s| at_s.saturating_sub(self.now().time_s));
        let Some(delay_s) = delay_s.filter(|delay_s| *delay_s <= seconds && self.releases < RELEASES_MAX) else {
            return false;
        };
        self.releases += 1;
        self.wait(delay_s).await;
        self.act(Intent::Release).await;
        true
    }

    async fn act(&mut self, intent: Intent) {
        let Some(action) = self.people.act(intent) else { return };
        self.repository.import(&self.surehook.site, &self.people.commits).await;
        self.ci.lock().commit_ids.clone_from(&self.repository.commit_ids);
        self.ci.lock().now.step += 1;
        match &action {
            Action::Change(changes) => {
                for change in changes {
                    self.change_ref(change).await;
                }
            }
            Action::RunByHand(head) => self.ci.lock().run_by_hand(*head),
            Action::RollBack(head) => self.ci.lock().roll_back(*head),
            Action::Approve => self.ci.lock().approve(),
        }
    }

    async fn change_ref(&mut self, change: &RefChange) {
        let has_hook = self.setup.has_hook && self.is_prompt;
        if let Some(pull) = change.pull {
            self.ci.lock().reviewed_ref = (pull.action != "closed").then(|| format!("refs/heads/{}", pull.branch));
        }
        let at = self.now();
        let mock = &self.surehook.site.mock;
        let webhooks = self.repository.apply(mock, change, self.surehook.timestamp(at.time_s));
        let request = webhooks.iter().find_map(|(event, body)| self.ci.lock().evaluate(event, body));
        let verdict = request.as_ref().map_or(Verdict::NoPipeline, |request| request.verdict);
        let is_connected = at.scene > 0;
        let can_be_lost = self.setup.has_losses && is_connected && (self.is_prompt || self.setup.send != "always");
        let is_lost = self.rng.one_in(2) && can_be_lost && verdict == Verdict::Build;
        let contexts = self.rules.contexts_for(&change.ref_name);
        let update = Update { change: change.clone(), at, verdict, contexts, has_hook, is_lost };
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
        if has_hook {
            for (event, body) in webhooks {
                assert_eq!(mock.send_hook(event, body.to_string()).await.status, 202);
            }
        }
    }

    /// Lets surehook find the new updates. After a hook, it has them before their first status, and otherwise after it.
    async fn observe(&mut self) {
        let has_hooks = self.setup.has_hook && self.is_prompt;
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
            if self.release_within(DEADLINE_S).await {
                self.observe().await;
                self.wait(1).await;
                self.surehook.check_builds().await;
            }
            self.wait(DEADLINE_S).await;
            self.surehook.poll_now().await;
            self.settle().await;
            if self.surehook.count_builds("expected").await > 0 || self.is_release_planned() {
                continue;
            }
            if is_result_overdue || self.surehook.count_builds("running").await == 0 {
                return;
            }
            is_result_overdue = true;
        }
        panic!("a build stays expected:\n{}", self.ci.lock().log.join("\n"));
    }

    /// Runs the loops until they have nothing to do.
    async fn settle(&mut self) {
        for round in 0..ROUNDS_MAX {
            let requests = self.surehook.site.mock.counts();
            self.wait(ROUND_S).await;
            self.surehook.poll_if_due().await;
            self.surehook.read_statuses().await;
            self.surehook.check_builds().await;
            let has_delivered = self.deliver().await;
            self.page().await;
            let is_idle = round > 0 && !has_delivered && requests == self.surehook.site.mock.counts();
            if is_idle || self.surehook.count_builds("expected").await == 0 {
                return;
            }
        }
        panic!("surehook keeps making requests:\n{}", self.ci.lock().log.join("\n"));
    }

    /// The health checks are expensive, so they run only when a further build is missing.
    async fn page(&mut self) {
        let missing = self.surehook.count_builds("missing").await;
        if missing <= std::mem::replace(&mut self.missing, missing) {
            return;
        }
        for text in self.surehook.send_pages().await {
            let is_named = |change: &&RefChange| {
                let name = change.pull.map_or(change.ref_name.clone(), |pull| format!("pull request {}", pull.number));
                text.contains(&name) && text.contains(&self.repository.commit_ids[change.after][..7])
            };
            let change = self.updates.iter().map(|update| &update.change).find(is_named).expect(&text);
            self.note(&format!("  PAGE for {} c{}", change.ref_name, change.after));
            self.paged.push(PagedBuild { ref_name: change.ref_name.clone(), commit: change.after, at: self.now() });
        }
    }

    /// An open page would also stand for the next scene's losses.
    async fn close_incident(&mut self) {
        if self.surehook.has_open_page() {
            self.note("the operator dismisses the missing builds");
            self.surehook.dismiss("").await;
            self.missing = 0;
            self.surehook.send_pages().await;
        }
        // A page that has often been repeated stays open for a while.
        if self.surehook.has_open_page() {
            self.wait(2 * DEADLINE_S).await;
            self.surehook.poll_now().await;
            self.surehook.send_pages().await;
        }
        assert!(!self.surehook.has_open_page(), "a page stays open:\n{}", self.ci.lock().log.join("\n"));
    }

    /// Updates the CI server's clock first, so that no status is dated before its webhook.
    async fn deliver(&mut self) -> bool {
        self.wait(1).await;
        let has_delivered = self.surehook.deliver().await;
        while has_delivered && self.surehook.schedule_retries(HOOK_WAIT_S + RETRY_DELAY_S).await {
            // A retry of `always` is sent whatever people have done meanwhile.
            if self.setup.send != "always" && self.rng.one_in(2) {
                let intent = *self.rng.pick(&[Intent::RollBack, Intent::RunByHand]);
                self.act(intent).await;
            }
            self.wait(HOOK_WAIT_S).await;
            self.surehook.check_builds().await;
            self.surehook.poll_if_due().await;
            self.surehook.check_builds().await;
            self.surehook.read_statuses().await;
            self.surehook.check_builds().await;
            self.wait(RETRY_DELAY_S).await;
            self.surehook.deliver().await;
        }
        has_delivered
    }

    /// Advances the clocks, and reports the statuses of that period with their own times.
    async fn wait(&self, seconds: u64) {
        let time_s = self.now().time_s + seconds;
        self.surehook.advance_to(time_s).await;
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
            for context in pipeline.contexts {
                self.surehook.site.mock.add_status_with(APP, id, context, status.state, fields.clone());
            }
        }
    }

    async fn finish(self) -> Record {
        self.note("-- surehook's builds");
        for build in self.surehook.site.test.builds(json!({})).await.iter().rev() {
            let (ref_name, commit) = self.subject(build);
            let words = Vec::from_iter(
                ["endpoint_name", "state", "reason", "unsent_reason"].iter().filter_map(|field| build[*field].as_str()),
            );
            self.note(&format!("  {ref_name} c{commit}: {}", words.join(", ")));
        }
        let mut passed = Vec::new();
        for Update { change, at, .. } in self.updates.iter().filter(|update| update.at.scene > 0) {
            let has_run =
                self.ci.lock().pipelines.iter().any(|run| run.ref_name == change.ref_name && run.at.step >= at.step);
            let id = &self.repository.commit_ids[change.after];
            if !has_run && change.pull.is_none() && self.surehook.shows_as_passed(&change.ref_name, id).await {
                passed.push((change.ref_name.clone(), change.after));
            }
        }
        let missed_only_as_usual = self.surehook.missed_only_as_usual().await;
        let has_glob_notice = self.surehook.has_glob_notice().await;
        let Self { setup, updates, paged, ci, .. } = self;
        let ci = ci.lock();
        let (pipelines, declined, log) = (ci.pipelines.clone(), ci.declined.clone(), ci.log.clone());
        Record {
            setup,
            updates,
            pipelines,
            declined,
            paged,
            passed,
            missed_only_as_usual,
            has_glob_notice,
            refusals: ci.refused.len(),
            log,
        }
    }

    fn subject(&self, build: &Value) -> (String, CommitNumber) {
        let commit = self.repository.commit_ids.iter().position(|id| build["commit"] == *id).unwrap();
        (build["ref"].as_str().unwrap().to_owned(), commit)
    }

    fn describe(&self, update: &Update) -> String {
        let RefChange { ref_name, after, pusher, .. } = &update.change;
        let how = match (update.change.pull, update.change.before) {
            (Some(pull), _) => format!("{} at", pull.action),
            (None, None) => "is created at".to_owned(),
            (None, Some(before)) if update.change.is_forced => format!("is forced back from c{before} to"),
            (None, Some(before)) => format!("moves from c{before} to"),
        };
        let marker = if update.change.has_skip_marker { " [skip ci]" } else { "" };
        let commits = self.repository.describe(&update.change.commits);
        let loss = if update.is_lost { ", but its webhook is LOST" } else { "" };
        format!("{ref_name} {how} c{after}{marker} ({commits}) by {pusher}: {:?}{loss}", update.verdict)
    }

    fn is_release_planned(&self) -> bool {
        self.people.head(MAIN).is_some_and(|head| self.ci.lock().release_at_s(head).is_some())
    }

    fn now(&self) -> Moment {
        self.ci.lock().now
    }

    fn note(&self, text: &str) {
        self.ci.lock().note(text);
    }
}
