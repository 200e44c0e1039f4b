//! Plays the retries of a delivery that always fails.

use crate::model::attempts_left::NextAttempt;
use crate::model::delivery_options::Conflict;

use super::*;

const POLICY: Policy = Policy {
    max_attempts: 5,
    max_unanswered: 20,
    count_every_silence: false,
    max_age: Duration::from_secs(3 * 86400),
    retry_max_delay: Duration::from_secs(300),
    conflict: Conflict::Success,
};

fn status(code: u16) -> AttemptResponse {
    AttemptResponse::Status(code, None)
}

/// The time of each attempt and the state after it, up to the dead letter or the ninth.
fn play(policy: Policy, answer: AttemptResponse, jitter: f64) -> Vec<(Duration, Head)> {
    let mut failing_for = Duration::ZERO;
    let mut verdict = retry::evaluate(&policy, Head::default(), answer, || jitter);
    let mut attempts = vec![(failing_for, verdict.head)];
    while let Next::Retry(since_previous) = verdict.next
        && attempts.len() < 9
    {
        failing_for += since_previous;
        let history = FailureHistory { failing_for, since_same_class: Some(since_previous), is_overtaken: false };
        let failed = FailedRetry { policy, schedule: Schedule::GENERAL, before: verdict.head, answer, history };
        verdict = failed.revise(retry::evaluate(&policy, verdict.head, answer, || jitter), jitter);
        attempts.push((failing_for, verdict.head));
    }
    attempts
}

/// The second of each attempt with the most jitter.
fn attempt_times(policy: Policy, answer: AttemptResponse) -> Vec<u64> {
    play(policy, answer, 1.0).iter().map(|(time, _)| time.as_secs()).collect()
}

#[test]
fn the_predicted_number_of_attempts_is_the_one_that_is_made() {
    for (max_attempts, delay_max_s, retry_after_s, is_exact) in [
        (5, 300, None, true),
        (4, 300, None, true),
        (3, 300, None, true),
        (7, 5, None, true),
        (7, 20, None, false),
        (7, 12, None, false),
        (5, 300, Some(1), false),
        (5, 300, Some(40), false),
        (5, 5, Some(15), false),
    ] {
        let policy = Policy { max_attempts, retry_max_delay: Duration::from_secs(delay_max_s), ..POLICY };
        let answer = AttemptResponse::Status(403, retry_after_s.map(Duration::from_secs));
        for jitter in [0.0, 0.25, 0.5, 0.75, 1.0] {
            let made = play(policy, answer, jitter);
            for (index, &[(last_at, head), (next_at, _)]) in made.array_windows().enumerate() {
                let next = NextAttempt {
                    strikes: head.strikes,
                    after_first: next_at,
                    after_last: next_at - last_at,
                    follows_retry_after: retry_after_s.is_some(),
                };
                let predicted = next.attempts_left_under(&policy, Schedule::GENERAL);
                let left = u32::try_from(made.len() - index - 1).unwrap();
                assert!(predicted.contains(&left), "{predicted:?} for {left}: {policy:?} {next:?}");
                assert!(!is_exact || predicted == (left..=left), "{predicted:?} for {left}: {policy:?} {next:?}");
            }
        }
    }
}

#[test]
fn a_fresh_attempt_comes_after_a_minute_and_is_not_counted() {
    for code in [301, 400, 403, 404, 500] {
        assert_eq!(attempt_times(POLICY, status(code)), [0, 5, 35, 60, 180, 480]);
    }
    assert_eq!(attempt_times(Policy { max_attempts: 4, ..POLICY }, status(403)), [0, 5, 35, 60, 180]);
    assert_eq!(attempt_times(Policy { max_attempts: 3, ..POLICY }, status(403)), [0, 5, 35]);
    assert_eq!(attempt_times(POLICY, status(503)), [0, 1, 4, 8, 16, 32, 60, 120, 180]);
}

#[test]
fn retry_after_is_not_shortened() {
    let asking_for = |seconds| AttemptResponse::Status(403, Some(Duration::from_secs(seconds)));
    assert_eq!(attempt_times(POLICY, asking_for(40)), [0, 44, 88, 208, 508]);
    assert_eq!(attempt_times(POLICY, asking_for(1)), [0, 5, 35, 60, 180, 480]);
}

#[test]
fn a_404_is_overtaken_when_its_attempts_are_used_up_and_keeps_its_schedule() {
    let not_now = AttemptResponse::Status(404, Some(Duration::from_secs(5)));
    // (schedule, response, earlier attempts, seconds failing, overtaken, may be overtaken)
    let table = [
        (Schedule::GENERAL, status(404), 5, 45, false, false),
        (Schedule::GENERAL, status(404), 6, 60, false, true),
        (Schedule::GENERAL, status(404), 2, 600, false, false),
        (Schedule::GENERAL, status(404), 9_000, 900_000, false, true),
        (Schedule::GENERAL, status(404), 7, 65, true, true),
        (Schedule::GENERAL, status(404), 1, 1, true, true),
        (Schedule::GENERAL, status(503), 7, 65, true, false),
        (Schedule::GENERAL, not_now, 7, 65, false, false),
        (Schedule::OWNED, status(404), 7, 65, false, false),
        (Schedule::OWNED, status(404), 9, 400, false, true),
    ];
    for (row, (schedule, answer, attempts, seconds, is_overtaken, expected)) in table.into_iter().enumerate() {
        let failing_for = Duration::from_secs(seconds);
        let history = FailureHistory { failing_for, since_same_class: Some(failing_for), is_overtaken };
        let before = Head { attempts, ..Head::default() };
        let failed = FailedRetry { policy: POLICY, schedule, before, answer, history };
        let verdict = failed.revise(retry::evaluate(&POLICY, before, status(503), || 0.0), 0.0);
        assert_eq!(failed.may_be_overtaken(&verdict), expected, "row {row}");
        assert!(matches!(verdict.next, Next::Retry(_)), "row {row}");
    }
}
