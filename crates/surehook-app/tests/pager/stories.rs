//! Generates the faults. Each story has its own source, which names a repository and a type of events, and ends repaired.

use proptest::prelude::*;
use proptest::sample::select;

use self::Action::{Builds, Pager, Publish, Push, Replay, Respond};
use super::Seconds;
use super::recorder::CATCH_UP_S;

/// Receives pushes with the default retries, and reports builds.
pub(super) const CI: &str = "ci";
/// Receives pushes on the same host, and is retried every half minute.
pub(super) const DEPLOY: &str = "deploy";
/// Receives an application's events. Its first rejection makes a dead letter.
pub(super) const ORDERS: &str = "orders";

const MAIN: &str = "refs/heads/main";
pub(super) const TOPIC: &str = "refs/heads/topic";
const TAG: &str = "refs/tags/v1";
/// Longer than any fault may go without a page.
const LASTING_S: Seconds = 270;

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Pushes a commit to this ref.
    Push(&'static str),
    /// Publishes this many events, each with its own aggregate.
    Publish(usize),
    /// The endpoint responds to the source with this status from now on.
    Respond(&'static str, u16),
    /// Replays the source's dead letters at this endpoint.
    Replay(&'static str),
    Builds(BuildBehavior),
    /// The pager responds with this status from now on.
    Pager(u16),
}

/// What the CI server does with the unfinished builds of a repository.
#[derive(Clone, Copy, Debug)]
pub(super) enum BuildBehavior {
    Finish,
    Ignore,
    KeepRestarting,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Story {
    /// In order, each with its time and source.
    pub(super) actions: Vec<(Seconds, &'static str, Action)>,
    /// The most pages that a person should get for it.
    pub(super) pages_max: usize,
}

struct StoryBuilder {
    source: &'static str,
    now: Seconds,
    actions: Vec<(Seconds, &'static str, Action)>,
}

pub(super) fn any_story(source: &'static str) -> BoxedStrategy<Story> {
    prop_oneof![
        steady(source),
        flapping(source),
        two_endpoints(source),
        worsening_builds(source),
        worsening_events(source),
        failing_pager(source),
        redeployment(source),
        alternating_errors(source),
        restarting_builds(source),
    ]
    .boxed()
}

/// The stories overlap, each with its own start.
pub(super) fn together(stories: Vec<BoxedStrategy<Story>>) -> impl Strategy<Value = Story> {
    let delayed = Vec::from_iter(stories.into_iter().map(|story| (story, select(&[0, 10, 30, 60]))));
    delayed.prop_map(|stories| {
        let mut all = Story::default();
        for (story, delay_s) in stories {
            all.actions.extend(story.actions.into_iter().map(|(at, source, action)| (at + delay_s, source, action)));
            all.pages_max += story.pages_max;
        }
        all.actions.sort_by_key(|(at, ..)| *at);
        all
    })
}

/// Short faults, and then a lasting one.
pub(super) fn flapping(source: &'static str) -> BoxedStrategy<Story> {
    let faults = (select(&[DEPLOY, ORDERS]), select(&[400, 401, 413]), 6..=8, select(&[30, 60]));
    generate(source, 3, faults, |story, (endpoint, status, short_faults, pause_s)| {
        let short_s = if endpoint == ORDERS { 30 } else { 100 };
        for _ in 0..short_faults {
            story.fail(endpoint, status).wait(short_s).repair(endpoint).wait(pause_s);
        }
        story.fail(endpoint, status).wait(LASTING_S).repair(endpoint);
    })
}

/// A second endpoint of the host fails in the same way, and the first one is repaired.
pub(super) fn two_endpoints(source: &'static str) -> BoxedStrategy<Story> {
    let faults = (select(&[(CI, DEPLOY), (DEPLOY, CI)]), select(&[400, 401, 413]));
    generate(source, 2, faults, |story, ((first, second), status)| {
        story.fail(first, status).wait(100).fail(second, status).wait(100);
        story.repair(first).wait(if first == CI { 2 * LASTING_S } else { LASTING_S }).repair(second);
    })
}

/// The build of a topic branch is missing, and then that of the default branch or a tag.
pub(super) fn worsening_builds(source: &'static str) -> BoxedStrategy<Story> {
    let behavior = select(&[BuildBehavior::Ignore, BuildBehavior::KeepRestarting]);
    generate(source, 2, (behavior, select(&[MAIN, TAG])), |story, (behavior, important_ref)| {
        story.then(Push(MAIN)).wait(10).then(Builds(behavior)).then(Push(TOPIC)).wait(120);
        story.then(Push(important_ref)).wait(LASTING_S).then(Builds(BuildBehavior::Finish));
    })
}

/// One event is a dead letter. Some succeed and one more fails, and then ten times as many fail.
pub(super) fn worsening_events(source: &'static str) -> BoxedStrategy<Story> {
    generate(source, 3, (rejection(), 0..=20_usize, 20..=30_usize), |story, (status, successes, failures)| {
        story.fail(ORDERS, status).wait(60).then(Respond(ORDERS, 200)).then(Publish(successes)).wait(30);
        story.fail(ORDERS, status).wait(120).then(Publish(failures)).wait(120).repair(ORDERS);
    })
}

/// The pager is out of order for more than five attempts when a fault begins, and again when it ends.
pub(super) fn failing_pager(source: &'static str) -> BoxedStrategy<Story> {
    let faults = (select(&[404, 500]), select(&[200, 404, 500, 503]), rejection());
    generate(source, 1, faults, |story, (at_trigger, at_resolve, status)| {
        story.then(Pager(at_trigger)).fail(ORDERS, status).wait(180).then(Pager(200)).wait(CATCH_UP_S + 30);
        story.then(Pager(at_resolve)).repair(ORDERS).wait(180).then(Pager(200));
    })
}

/// Ordinary work, during which a proxy responds for the CI server for 45 s.
pub(super) fn redeployment(source: &'static str) -> BoxedStrategy<Story> {
    generate(source, 0, select(&[404, 500]), |story, status| {
        story.fail(CI, status).then(Publish(3)).wait(45).then(Respond(CI, 200)).then(Push(TOPIC));
    })
}

/// A receiver that has worked is stopped behind a proxy, for 45 s and then for long. Nobody replays its events.
///
/// It cannot overlap with other stories, whose successes would make its 404 a rejection.
pub(super) fn stopped_receiver(source: &'static str) -> BoxedStrategy<Story> {
    generate(source, 1, 1..=3_usize, |story, successes| {
        story.then(Publish(successes)).wait(30);
        story.fail(ORDERS, 404).wait(45).then(Respond(ORDERS, 200)).wait(LASTING_S);
        story.fail(ORDERS, 404).wait(LASTING_S).then(Respond(ORDERS, 200));
    })
}

/// The error of one delivery changes every half minute.
pub(super) fn alternating_errors(source: &'static str) -> BoxedStrategy<Story> {
    generate(source, 1, Just(vec![400, 401, 404, 500, 502]).prop_shuffle(), |story, statuses| {
        story.then(Push(MAIN));
        for status in statuses.repeat(2) {
            story.then(Respond(DEPLOY, status)).wait(30);
        }
        story.repair(DEPLOY);
    })
}

/// A long fault also becomes a dead letter, or an overdue delivery.
fn steady(source: &'static str) -> BoxedStrategy<Story> {
    let faults = (select(&[CI, DEPLOY]), prop_oneof![rejection(), Just(503)], select(&[LASTING_S, 1_000]));
    generate(source, 1, faults, |story, (endpoint, status, duration_s)| {
        story.fail(endpoint, status).wait(duration_s).repair(endpoint);
    })
}

/// Each of two builds is ahead of the other in the CI server's queue.
fn restarting_builds(source: &'static str) -> BoxedStrategy<Story> {
    generate(source, 2, select(&[TOPIC, TAG]), |story, other_ref| {
        story.then(Builds(BuildBehavior::KeepRestarting)).then(Push(MAIN)).then(Push(other_ref));
        story.wait(LASTING_S).then(Builds(BuildBehavior::Finish));
    })
}

fn rejection() -> impl Strategy<Value = u16> {
    select(&[400, 401, 404, 413, 500])
}

fn generate<S: Strategy + 'static>(
    source: &'static str,
    pages_max: usize,
    choices: S,
    write: impl Fn(&mut StoryBuilder, S::Value) + 'static,
) -> BoxedStrategy<Story> {
    let build = move |choice| {
        let mut builder = StoryBuilder { source, now: 0, actions: Vec::new() };
        write(&mut builder, choice);
        Story { actions: builder.actions, pages_max }
    };
    choices.prop_map(build).boxed()
}

impl StoryBuilder {
    fn then(&mut self, action: Action) -> &mut Self {
        self.actions.push((self.now, self.source, action));
        self
    }

    fn wait(&mut self, seconds: Seconds) -> &mut Self {
        self.now += seconds;
        self
    }

    /// Breaks the endpoint, and sends it one event.
    fn fail(&mut self, endpoint: &'static str, status: u16) -> &mut Self {
        self.then(Respond(endpoint, status)).then(if endpoint == ORDERS { Publish(1) } else { Push(MAIN) })
    }

    fn repair(&mut self, endpoint: &'static str) -> &mut Self {
        self.then(Respond(endpoint, 200)).then(Replay(endpoint))
    }
}
