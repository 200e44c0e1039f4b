//! Tables of the budget's decisions, and simulated days of 1,000 repositories.

use std::collections::BTreeSet;

use super::ForgeKind::{Gitea, Github, Gitlab};
use super::Interval::{Automatic, Chosen};
use super::*;

const REPOSITORIES: u32 = 1000;
const DAY_S: u32 = 24 * HOUR_S;

#[test]
fn the_sweep_slows_down_with_size_unless_its_interval_was_chosen() {
    for (kind, interval, repositories, requests_per_hour, sweep_s, longest_delay_s) in [
        (Gitlab, Automatic(60), 0, 4000, 60, 60),
        (Gitlab, Automatic(60), 20, 4000, 60, 60),
        (Gitlab, Automatic(60), 21, 4000, 180, 240),
        (Gitlab, Automatic(60), 90, 4000, 660, 720),
        (Gitlab, Automatic(60), 1000, 4000, 7200, 7260),
        (Gitlab, Automatic(60), 50_000, 4000, 360_000, 360_060),
        (Github, Automatic(60), 50, 18_000, 60, 60),
        (Github, Automatic(60), 1000, 18_000, 7200, 7260),
        (Gitea, Automatic(60), 200, 72_000, 60, 60),
        (Gitea, Automatic(60), 1000, 72_000, 300, 360),
        (Gitlab, Chosen(60), 25, 4000, 60, 60),
        (Gitlab, Chosen(60), 1000, 121_000, 60, 60),
        (Gitlab, Chosen(1), 1, 8200, 1, 1),
        (Gitlab, Chosen(86_400), 1000, 4000, 86_400, 86_400),
    ] {
        let budget = Budget::plan(kind, interval, repositories);
        assert_eq!(
            [budget.requests_per_hour, budget.sweep_s, budget.longest_delay_s()],
            [requests_per_hour, sweep_s, longest_delay_s],
            "{repositories} on {kind}, {interval:?}"
        );
    }
}

#[test]
fn a_growing_backlog_stops_the_least_urgent_polls_first() {
    let priorities = [Priority::Hook, Priority::Changed, Priority::Sweep, Priority::FirstFetch];
    for (total_s, git_s, admitted, api_wait_s) in [
        (0, 0, 4, 0),
        (31, 31, 3, 0),
        (39, 39, 2, 0),
        (47, 47, 1, 0),
        (55, 55, 0, 0),
        (361, 0, 3, 0),
        (421, 0, 2, 0),
        (543, 0, 1, 3),
        (721, 0, 0, 8),
    ] {
        let backlog = Backlog { total: Duration::from_secs(total_s), git: Duration::from_secs(git_s) };
        let found = Vec::from_iter(priorities.into_iter().filter(|priority| backlog.admits(*priority)));
        assert_eq!(found, priorities[..admitted], "{backlog:?}");
        assert_eq!(backlog.api_wait().as_secs(), api_wait_s, "{backlog:?}");
    }
}

#[test]
fn only_a_stretched_sweep_needs_rechecks() {
    for (repositories, listing_s, expected) in [(20, 60, 0), (90, 60, 10), (1000, 300, 50)] {
        let budget = Budget::plan(Gitlab, Automatic(60), repositories);
        assert_eq!(budget.rechecks(Duration::from_secs(listing_s)), expected);
    }
}

#[test]
fn the_sweep_of_pull_requests_reaches_each_repository_once_in_its_period() {
    for (kind, repositories, period_s) in
        [(Github, 1, 600), (Gitea, 50, 600), (Github, 1000, 7200), (Gitlab, 1000, 14_400)]
    {
        for interval_s in [5, 60, 300] {
            let mut turns = 0;
            let mut remainder = Duration::ZERO;
            for _ in 0..period_s / interval_s {
                let sweep = PullSweep::after(remainder + Duration::from_secs(interval_s), kind, repositories);
                turns += sweep.repositories;
                remainder = sweep.remainder;
            }
            assert_eq!(turns, repositories, "{kind}, every {interval_s} s");
        }
    }
    for (repositories, after_an_outage) in [(0, 0), (7, 7), (1000, 83)] {
        assert_eq!(PullSweep::after(Duration::MAX, Github, repositories).repositories, after_an_outage);
    }
}

/// What happened in a simulated day. The lists have an entry for each second.
#[derive(Default)]
struct Day {
    requests: Vec<u32>,
    git_requests: Vec<u32>,
    first_fetches_end_s: u32,
    longest_gap_s: u32,
    longest_hook_wait_s: u32,
}

/// Adds a connection and follows it for a day, with a webhook every `hook_every_s`.
fn simulate(kind: ForgeKind, repositories: u32, hook_every_s: Option<u32>) -> Day {
    let budget = Budget::plan(kind, Automatic(60), repositories);
    let mut pull_sweep = PullSweep { repositories: 0, remainder: Duration::ZERO };
    let mut day = Day::default();
    let mut backlog = Backlog::default();
    let mut polled_at = vec![None; repositories as usize];
    let mut due = BTreeSet::from_iter((0..repositories).map(|number| (Priority::FirstFetch, 0, number)));
    let mut scheduled: BTreeSet<(u32, u32)> = BTreeSet::new();
    for now_s in 0..DAY_S {
        backlog.total = backlog.total.saturating_sub(Duration::from_secs(1));
        backlog.git = backlog.git.saturating_sub(Duration::from_secs(1));
        // A listing with GitHub's recovery.
        let mut api_requests = 13 * u32::from(now_s.is_multiple_of(300));
        // A comparison of pull requests: its search, and its part of their sweep.
        if now_s.is_multiple_of(60) {
            pull_sweep = PullSweep::after(pull_sweep.remainder + Duration::from_secs(60), kind, repositories as usize);
            api_requests += 1 + pull_sweep.repositories as u32;
        }
        backlog.total += budget.cost(api_requests);
        if hook_every_s.is_some_and(|every_s| now_s.is_multiple_of(every_s)) {
            due.insert((Priority::Hook, now_s, 0));
        }
        while let Some((at_s, number)) = scheduled.first().copied().filter(|(at_s, _)| *at_s <= now_s) {
            scheduled.pop_first();
            due.insert((Priority::Sweep, at_s, number));
        }
        let mut git_requests = 0;
        while let Some((priority, since_s, number)) = due.first().copied().filter(|next| backlog.admits(next.0)) {
            due.pop_first();
            let requests = if priority == Priority::Sweep { CHECK_REQUESTS } else { FETCH_REQUESTS };
            git_requests += requests;
            backlog.total += budget.cost(requests);
            backlog.git += budget.cost(requests).div_f64(GIT_SPEEDUP);
            if priority == Priority::Hook {
                day.longest_hook_wait_s = day.longest_hook_wait_s.max(now_s - since_s);
                continue;
            }
            match polled_at[number as usize].replace(now_s) {
                Some(previous_s) => day.longest_gap_s = day.longest_gap_s.max(now_s - previous_s),
                None => day.first_fetches_end_s = now_s,
            }
            let phase_s = number * 7919 % budget.sweep_s;
            let wait_s = budget.sweep_s - (now_s + phase_s) % budget.sweep_s;
            scheduled.insert((now_s + wait_s, number));
        }
        day.requests.push(api_requests + git_requests);
        day.git_requests.push(git_requests);
    }
    day
}

/// The highest sum of any `length_s` consecutive seconds.
fn peak(seconds: &[u32], length_s: u32) -> u32 {
    let length = length_s as usize;
    let mut sum = 0;
    let mut highest = 0;
    for (index, requests) in seconds.iter().enumerate() {
        sum += requests;
        sum -= index.checked_sub(length).map_or(0, |oldest| seconds[oldest]);
        highest = highest.max(sum);
    }
    highest
}

fn assert_within_the_free_plan(day: &Day) {
    assert!(peak(&day.requests, HOUR_S) < 5000);
    assert!(peak(&day.git_requests, 60) / CHECK_REQUESTS < 100);
}

#[test]
fn an_idle_day_is_cheap_and_reaches_every_repository_within_the_stated_delay() {
    for (kind, idle_max) in [(Gitlab, 1500), (Github, 1750)] {
        let budget = Budget::plan(kind, Automatic(60), REPOSITORIES);
        let day = simulate(kind, REPOSITORIES, None);
        assert!(peak(&day.requests[day.first_fetches_end_s as usize + 1..], HOUR_S) < idle_max, "{kind}");
        assert!((budget.sweep_s..=budget.longest_delay_s()).contains(&day.longest_gap_s), "{kind}");
        let stated = budget.first_fetches(REPOSITORIES, Backlog::default());
        assert!(u64::from(day.first_fetches_end_s) <= stated.as_secs(), "{kind}");
        if kind == Gitlab {
            assert_within_the_free_plan(&day);
        } else {
            // GitHub's allowance counts only the API.
            let api = Vec::from_iter(day.requests.iter().zip(&day.git_requests).map(|(all, git)| all - git));
            assert!(peak(&api, HOUR_S) < 1000);
        }
    }
}

#[test]
fn first_fetches_use_the_free_budget_and_end_about_when_stated() {
    let day = simulate(Gitlab, 90, None);
    let budget = Budget::plan(Gitlab, Automatic(60), 90);
    let stated_s = budget.first_fetches(90, Backlog::default()).as_secs();
    assert!(day.first_fetches_end_s < 8 * 60, "{} s", day.first_fetches_end_s);
    assert!((stated_s * 3 / 4..=stated_s).contains(&day.first_fetches_end_s.into()), "{stated_s} s were stated");
    assert_within_the_free_plan(&day);
    assert_eq!(budget.first_fetches(5, Backlog::default()), Duration::ZERO);
    let spent = Backlog { total: Duration::from_secs(700), git: Duration::ZERO };
    assert!(budget.first_fetches(5, spent) > Duration::from_secs(340));
}

#[test]
fn webhooks_wait_neither_for_first_fetches_nor_for_the_sweep() {
    let budget = Budget::plan(Gitlab, Automatic(60), REPOSITORIES);
    let day = simulate(Gitlab, REPOSITORIES, Some(20));
    assert_eq!(day.longest_hook_wait_s, 0);
    assert!(day.longest_gap_s <= budget.longest_delay_s());
    assert_within_the_free_plan(&day);
}

#[test]
fn a_flood_of_webhooks_stays_within_the_free_plan() {
    let day = simulate(Gitlab, REPOSITORIES, Some(1));
    assert!(day.longest_hook_wait_s > 0);
    assert_within_the_free_plan(&day);
}
