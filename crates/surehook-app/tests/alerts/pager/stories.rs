//! Generates the faults. Each story has its own source, which names a repository and a type of events, and ends repaired.

use proptest::prelude::*;
use proptest::sample::select;

use self::Action::{Builds, Forge, Pager, Publish, Push, PushToForge, Replay, Respond, RespondToRef};
use super::Seconds;
use super::recorder::CATCH_UP_S;

/// Receives pushes with the default retries, and reports builds.
pub(super) const CI: &str = "ci";
/// Receives pushes on the same host, and is retried every half minute.
pub(super) const DEPLOY: &str = "deploy";
/// Receives pushes, and has two attempts for each.
pub(super) const PREVIEW: &str = "preview";
/// Receives an application's events. Its first rejection makes a dead letter.
pub(super) const ORDERS: &str = "orders";

pub(super) const MAIN: &str = "refs/heads/main";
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
    /// Like `Respond`, for only this ref.
    RespondToRef(&'static str, &'static str, u16),
    /// Pushes a commit to the source's forge, which reports it.
    PushToForge,
    /// That forge responds with this status from now on.
    Forge(ForgePart, u16),
    /// Replays the source's dead letters at this endpoint.
    Replay(&'static str),
    Builds(BuildBehavior),
    /// The pager responds with this status from now on.
    Pager(u16),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum ForgePart {
    Git,
    GitAndApi,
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
        rejected_ref(source),
        rejected_type(source),
        accepted_type(source),
        short_forge_outage(source),
        long_forge_outage(source),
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
    generate(source, 0, any_failure(), |story, status| {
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

/// A receiver that has worked refuses one ref, while another gets pushes.
pub(super) fn rejected_ref(source: &'static str) -> BoxedStrategy<Story> {
    generate(source, 1, (select(&[TOPIC, TAG]), prop_oneof![Just(404), any_failure()]), |story, (ref_name, status)| {
        story.then(Push(MAIN)).wait(10).then(RespondToRef(PREVIEW, ref_name, status)).then(Push(ref_name));
        story.wait(10).then(Push(MAIN)).wait(60).then(Push(MAIN)).wait(90);
        story.then(RespondToRef(PREVIEW, ref_name, 200)).then(Replay(PREVIEW));
    })
}

/// A receiver refuses many events of one type.
pub(super) fn rejected_type(source: &'static str) -> BoxedStrategy<Story> {
    generate(source, 1, rejection(), |story, status| {
        story.then(Respond(ORDERS, status)).then(Publish(25)).wait(150).repair(ORDERS);
    })
}

/// Ordinary events, which the faults of other stories must not delay.
pub(super) fn accepted_type(source: &'static str) -> BoxedStrategy<Story> {
    generate(source, 0, 1..=3_usize, |story, events| {
        for _ in 0..4 {
            story.then(Publish(events)).wait(30);
        }
    })
}

pub(super) fn short_forge_outage(source: &'static str) -> BoxedStrategy<Story> {
    forge_outage(source, 50, 0)
}

pub(super) fn long_forge_outage(source: &'static str) -> BoxedStrategy<Story> {
    forge_outage(source, 150, 1)
}

/// A forge reports pushes that cannot be fetched. A rate limit is one of the manual's exceptions.
fn forge_outage(source: &'static str, duration_s: Seconds, pages_max: usize) -> BoxedStrategy<Story> {
    let status = any_failure().prop_filter("a rate limit", |status| *status != 429);
    let faults = (select(&[ForgePart::Git, ForgePart::GitAndApi]), status, 1..=5_i64);
    generate(source, pages_max, faults, move |story, (part, status, pushes)| {
        story.wait(10).then(Forge(part, status));
        for _ in 0..pushes {
            story.then(PushToForge).wait(10);
        }
        story.wait(duration_s - 10 * pushes).then(Forge(part, 200));
    })
}

/// A long fault also becomes a dead letter, or an overdue delivery.
fn steady(source: &'static str) -> BoxedStrategy<Story> {
    let faults = (select(&[CI, DEPLOY]), any_failure(), select(&[LASTING_S, 1_000]));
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

/// Any status but 409, which can count as delivered, and 410, which pauses an endpoint. Half are common ones.
fn any_failure() -> impl Strategy<Value = u16> {
    let common = select(&[302_u16, 400, 401, 403, 404, 408, 429, 500, 502, 503]);
    prop_oneof![common, 300..600_u16].prop_filter("not a failure", |status| !matches!(*status, 409 | 410))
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
