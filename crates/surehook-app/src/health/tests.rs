//! The derivation of health from problems.

use super::*;

fn assess(otherwise: HealthState, kinds: &[Kind]) -> Assessment {
    Assessment::of(otherwise, kinds.iter().map(|kind| Problem::new(*kind, "id", "name", "details")).collect())
}

#[test]
fn every_kind_that_alerts_changes_the_health_and_no_harmless_notice_does() {
    for kind in Kind::ALL {
        let is_harmless =
            kind.severity().is_none() && !matches!(kind, Kind::RescuesRepeated | Kind::RepositoriesUnwatched);
        for otherwise in [HealthState::Healthy, HealthState::New] {
            assert_eq!(assess(otherwise, &[*kind]).health == otherwise, is_harmless, "{kind:?}");
        }
    }
}

#[test]
fn the_worst_problem_decides() {
    use HealthState::{Healthy, New, Paused, Removed};
    for (otherwise, kinds, expected) in [
        (Healthy, &[][..], "healthy"),
        (Healthy, &[Kind::BuildMissing, Kind::BuildMissing], "degraded (build missing)"),
        (Healthy, &[Kind::DeadLetters, Kind::CircuitOpen], "failing (circuit open, dead letters)"),
        (Healthy, &[Kind::OldestPending], "delayed"),
        (Healthy, &[Kind::RepositoryHeld], "blocked (repository held)"),
        (New, &[Kind::EndpointUnused], "new (matches nothing)"),
        (Paused, &[Kind::EndpointPaused, Kind::EndpointGone], "paused (endpoint gone)"),
        (Removed, &[Kind::DeadLetters], "removed"),
    ] {
        let Assessment { health, problems } = assess(otherwise, kinds);
        assert_eq!(summary(health, &problems), expected);
    }
}

#[test]
fn a_failure_is_urgent_once_it_has_lasted_or_left_a_dead_letter() {
    let now = Timestamp::from_second(1_800_000_000).unwrap();
    let pending_for = |seconds| Undelivered {
        oldest_pending_at: Some(now - SignedDuration::from_secs(seconds)),
        ..Undelivered::default()
    };
    for (undelivered, expected, is_urgent) in [
        (pending_for(59), HealthState::Healthy, false),
        (pending_for(61), HealthState::Delayed, false),
        (Undelivered { is_retrying: true, ..pending_for(59) }, HealthState::Failing, false),
        (Undelivered { is_retrying: true, ..pending_for(61) }, HealthState::Failing, true),
        (Undelivered { dead_letters: 1, ends_in_dead_letter: true, ..pending_for(0) }, HealthState::Failing, true),
        (Undelivered { dead_letters: 1, ..pending_for(0) }, HealthState::Degraded, true),
    ] {
        let Assessment { health, problems } = Assessment::of(HealthState::Healthy, undelivered.problems(now));
        assert_eq!((health, problems.iter().any(HealthProblem::is_urgent)), (expected, is_urgent), "{problems:?}");
    }
}
