//! Plays each story twice: within a week, and with weeks of retention between its steps. The first run is the oracle of
//! the second, so every step must cause the same requests, pages and missing builds in both.

mod installation;
mod story;

use surehook_testkit::rng::{fresh_seed, selected_seeds};

use self::installation::{Pace, StepOutcome, play};
use self::story::Action::{CatchUp, ExcludeTopic, Pause, Publish, Push, PushAndBuild, ReplayAll, ReplayDismissed};
use self::story::CiBehavior::{Builds, Ignores, Rejects};
use self::story::{AgingStory, MAIN, TAG, TOPIC};

const DEFAULT_SEEDS: &[u64] = &[0];
const NEW_SEEDS: u64 = 12;

/// Returns the outcome of the last step.
async fn compare(story: &AgingStory) -> StepOutcome {
    let young = Box::pin(play(story, Pace::WithinOneWeek));
    let old = Box::pin(play(story, Pace::WithRetention));
    let (young, mut old) = tokio::join!(young, old);

    println!("{}", story.settings);
    for (number, step) in story.steps.iter().enumerate() {
        println!("{number}: {step:?}\n   {:?}", young[number]);
        assert_eq!(young[number], old[number], "retention changes step {number}");
    }
    old.pop().unwrap()
}

async fn compare_seeds(seeds: impl IntoIterator<Item = u64>) {
    for seed in seeds {
        println!("SUREHOOK_SEEDS={seed}");
        compare(&story::draw(seed)).await;
    }
}

#[tokio::test]
async fn retention_changes_no_decision() {
    compare_seeds(selected_seeds(DEFAULT_SEEDS)).await;
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn retention_changes_no_decision_for_new_seeds() {
    let first = fresh_seed();
    compare_seeds(first..first + NEW_SEEDS).await;
}

#[tokio::test]
async fn a_replay_sends_no_old_commit() {
    let steps = [(0, Push(MAIN), Rejects), (0, Push(TOPIC), Rejects), (1, Push(MAIN), Builds), (6, ReplayAll, Builds)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.requests, ["refs/heads/topic of step 1"]);
}

#[tokio::test]
async fn a_forgotten_miss_hides_no_later_one() {
    let steps = [(0, Push(TAG), Ignores), (0, Push(TAG), Builds), (6, Push(TAG), Ignores)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.pages, ["build_missing 1 open"]);
}

#[tokio::test]
async fn an_abandoned_branch_keeps_no_other_page_open() {
    let steps = [(0, Push(TOPIC), Ignores), (6, Push(MAIN), Ignores), (0, Push(MAIN), Builds)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.pages, ["build_missing 1 resolved"]);
}

#[tokio::test]
#[ignore = "takes seconds"]
async fn a_filter_ends_an_old_miss() {
    let steps = [(0, Push(TOPIC), Ignores), (6, ExcludeTopic, Builds)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.pages, ["build_missing 0 resolved"]);
}

#[tokio::test]
#[ignore = "takes seconds"]
async fn a_forgotten_dead_letter_hides_no_later_one() {
    for action in [Push(TAG), Publish] {
        let steps = [(0, action, Rejects), (1, action, Builds), (6, action, Rejects)];
        assert_eq!(compare(&AgingStory::written(&steps)).await.pages, ["dead_letters 1 open"]);
    }
}

#[tokio::test]
#[ignore = "takes seconds"]
async fn a_letter_that_fails_again_after_a_success_pages_again() {
    for (ordered, replay) in [(true, ReplayDismissed), (false, ReplayAll)] {
        let steps = [(0, Push(MAIN), Rejects), (0, Push(TAG), Builds), (6, replay, Rejects)];
        let mut story = AgingStory::written(&steps);
        story.settings["ordered"] = ordered.into();
        assert_eq!(compare(&story).await.pages, ["dead_letters 1 open"], "ordered: {ordered}");
    }
}

#[tokio::test]
async fn a_tag_stays_outdated_after_the_higher_one_has_expired() {
    let steps = [(0, Push(TAG), Rejects), (1, Push(TAG), Builds), (6, ReplayAll, Builds)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.requests, [""; 0]);
}

#[tokio::test]
#[ignore = "takes seconds"]
async fn a_dismissed_letter_stays_outdated() {
    let steps = [(0, Push(MAIN), Rejects), (1, Push(MAIN), Builds), (6, ReplayDismissed, Builds)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.requests, [""; 0]);
}

#[tokio::test]
#[ignore = "takes seconds"]
async fn an_applications_dismissed_letter_never_becomes_outdated() {
    let steps = [(0, Publish, Rejects), (1, Publish, Builds), (6, ReplayDismissed, Builds)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.requests, ["production 0"]);
}

#[tokio::test]
#[ignore = "takes seconds"]
async fn a_long_pause_repeats_no_build() {
    let steps = [(0, Pause, Builds), (0, PushAndBuild(MAIN), Builds), (0, Push(TOPIC), Builds), (6, CatchUp, Builds)];
    let mut story = AgingStory::written(&steps);
    story.settings["send"] = "if-missing".into();
    assert_eq!(compare(&story).await.requests, ["refs/heads/topic of step 2"]);
}

#[tokio::test]
#[ignore = "takes seconds"]
async fn a_page_never_takes_the_id_of_an_expired_one() {
    let steps = [(0, Push(MAIN), Ignores), (0, Push(TAG), Ignores), (0, Push(MAIN), Builds), (6, Push(MAIN), Ignores)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.pages, ["build_missing 2 open"]);
}

#[tokio::test]
#[ignore = "takes seconds"]
async fn a_dead_letter_that_was_built_by_hand_needs_no_further_build() {
    let steps = [(0, PushAndBuild(MAIN), Rejects), (6, ReplayAll, Ignores)];
    assert_eq!(compare(&AgingStory::written(&steps)).await.pages, ["dead_letters 0 resolved"]);
}
