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
