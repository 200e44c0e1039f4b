//! Tables of the decisions about pull requests. Times are in seconds.

use super::PullAction::{Closed, ConvertedToDraft, Opened, ReadyForReview, Reopened, Synchronized};
use super::PullSource::{Hook, Reconstructed, Unsent};
use super::PullVerdict::{Record, Unchanged};
use super::*;

/// When the first and the second endpoint began to select pull requests.
const SELECTED_AT: [i64; 2] = [100, 300];
const BASELINE: Option<i64> = Some(110);

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn open(head: &str, second: i64) -> PullState {
    PullState { head: head.into(), is_open: true, is_draft: false, updated_at: at(second) }
}

fn draft(head: &str, second: i64) -> PullState {
    PullState { is_draft: true, ..open(head, second) }
}

fn closed(head: &str, second: i64) -> PullState {
    PullState { is_open: false, ..open(head, second) }
}

fn stored(source: PullSource, state: PullState) -> Option<RecordedPull> {
    let reconstructed_until = (source == Reconstructed).then_some(state.updated_at);
    Some(RecordedPull { recorded_at: state.updated_at, state, source, reconstructed_until, compared_until: None })
}

/// The event for the first `endpoints` endpoints.
fn send(action: PullAction, endpoints: u128) -> PullVerdict {
    PullVerdict::Send(action, (0..endpoints).map(Uuid::from_u128).collect())
}

#[test]
fn a_missing_event_goes_to_the_endpoints_that_are_older_than_its_change() {
    let selections = [0, 1]
        .map(|index| PullSelection { endpoint_id: Uuid::from_u128(index as u128), since: at(SELECTED_AT[index]) });
    for (case, recorded, created, current, baseline, expected) in [
        ("opened", None, 400, open("a", 400), BASELINE, send(Opened, 2)),
        ("opened before the baseline", None, 105, open("a", 105), None, send(Opened, 1)),
        ("too recent for the baseline", None, 105, open("a", 105), BASELINE, send(Opened, 1)),
        ("opened in the second of the baseline", None, 110, open("a", 110), BASELINE, send(Opened, 1)),
        ("opened before the second endpoint", None, 200, open("a", 400), BASELINE, send(Opened, 1)),
        ("older than all endpoints", None, 50, open("a", 105), None, Record),
        ("opened and closed unseen", None, 400, closed("a", 410), BASELINE, Record),
        ("closed at the baseline, then reopened", None, 50, open("a", 400), BASELINE, send(Reopened, 2)),
        ("a comment", stored(Hook, open("a", 200)), 200, open("a", 400), BASELINE, Unchanged),
        ("a comment on an old one", stored(Unsent, open("a", 50)), 50, open("a", 400), BASELINE, Unchanged),
        ("a new head", stored(Hook, open("a", 200)), 200, open("b", 400), BASELINE, send(Synchronized, 2)),
        ("in the same second", stored(Hook, open("a", 200)), 200, open("b", 200), BASELINE, send(Synchronized, 1)),
        ("a push to an old one", stored(Unsent, open("a", 50)), 50, open("b", 400), BASELINE, send(Synchronized, 2)),
        ("a push before all endpoints", stored(Hook, open("a", 50)), 50, open("b", 60), None, Record),
        ("now a draft", stored(Hook, open("a", 200)), 200, draft("a", 400), BASELINE, send(ConvertedToDraft, 2)),
        ("now ready", stored(Hook, draft("a", 200)), 200, open("a", 400), BASELINE, send(ReadyForReview, 2)),
        ("ready and pushed", stored(Hook, draft("a", 200)), 200, open("b", 400), BASELINE, send(Synchronized, 2)),
        ("still a draft", stored(Hook, draft("a", 200)), 200, draft("a", 400), BASELINE, Unchanged),
        ("a deleted fork", stored(Hook, open("a", 200)), 200, open("", 400), BASELINE, Unchanged),
        ("a stale response", stored(Hook, open("b", 400)), 200, open("a", 200), BASELINE, Unchanged),
        ("reopened", stored(Hook, closed("a", 200)), 50, open("b", 400), BASELINE, send(Reopened, 2)),
        ("closed", stored(Reconstructed, open("a", 350)), 200, closed("b", 400), BASELINE, send(Closed, 2)),
        ("closed, and known to one", stored(Hook, open("a", 200)), 200, closed("a", 400), BASELINE, send(Closed, 1)),
        ("closed, and known to none", stored(Hook, open("a", 50)), 50, closed("a", 400), BASELINE, Record),
        ("closed, and never sent", stored(Unsent, open("a", 110)), 50, closed("a", 400), BASELINE, Record),
        ("a push after the close", stored(Hook, closed("a", 200)), 50, closed("b", 400), BASELINE, Unchanged),
    ] {
        let comparison = PullComparison {
            recorded: recorded.as_ref(),
            current: &current,
            created_at: at(created),
            changed_at: current.updated_at,
            baseline_at: baseline.map(at),
            selections: &selections,
        };
        assert_eq!(comparison.decide(), expected, "{case}");
    }
}

#[test]
fn a_late_webhook_neither_repeats_an_event_nor_brings_back_an_older_head() {
    use HookVerdict::{Advance, RelayOnly, Superseded};
    let reconstructed = stored(Reconstructed, open("b", 20));
    let relayed = stored(Hook, open("b", 20));
    let relayed_later = relayed.clone().map(|pull| RecordedPull { reconstructed_until: Some(at(15)), ..pull });
    for (case, recorded, action, hook, expected) in [
        ("the first", &None, Opened, open("a", 10), Advance),
        ("the next head", &relayed, Synchronized, open("c", 30), Advance),
        ("in the same second", &relayed, Synchronized, open("c", 20), Advance),
        ("an older head", &relayed, Synchronized, open("a", 10), Superseded),
        ("the only notice of the opening", &relayed, Opened, open("a", 10), RelayOnly),
        ("recorded but not sent", &stored(Unsent, open("b", 20)), Opened, open("a", 10), Advance),
        ("the reconstructed one", &reconstructed, Opened, open("b", 20), Superseded),
        ("before the reconstructed one", &reconstructed, Opened, open("a", 10), Superseded),
        ("before an earlier reconstructed one", &relayed_later, Opened, open("a", 10), Superseded),
        ("dated after its reconstruction", &reconstructed, Synchronized, open("b", 25), Superseded),
        ("a force push back", &reconstructed, Synchronized, open("a", 30), Advance),
        ("a draft", &relayed, ConvertedToDraft, draft("b", 30), Advance),
        ("ready after a lost push", &relayed, ReadyForReview, open("c", 30), RelayOnly),
        ("ready after a lost opening", &None, ReadyForReview, open("a", 10), RelayOnly),
        ("ready, as reconstructed", &reconstructed, ReadyForReview, open("b", 20), Superseded),
        ("closed later", &reconstructed, Closed, closed("b", 30), Advance),
        ("reopened later", &reconstructed, Reopened, open("b", 30), Advance),
    ] {
        assert_eq!(judge_hook(recorded.as_ref(), action, &hook), expected, "{case}");
    }
}

#[test]
fn a_listed_head_that_differs_counts_whatever_its_time() {
    use ListedVerdict::{Changed, Known};
    let relayed = stored(Hook, open("a", 20));
    let compared = relayed.clone().map(|pull| RecordedPull { compared_until: Some(at(30)), ..pull });
    for (case, recorded, listed, has_state, expected) in [
        ("never seen", &None, open("a", 20), true, Changed),
        ("not confirmed", &relayed, open("a", 20), true, Changed),
        ("a comment", &compared, open("a", 40), true, Known),
        ("a push", &compared, open("b", 40), true, Changed),
        ("a push soon after a comment", &compared, open("b", 30), true, Changed),
        ("a push soon after its webhook", &relayed, open("b", 20), true, Changed),
        ("a stale list", &compared, open("b", 10), true, Known),
        ("no head, and the same time", &compared, open("", 30), true, Known),
        ("no head, and a later time", &compared, open("", 40), true, Changed),
        ("only a time", &compared, open("", 40), false, Changed),
    ] {
        let state = has_state.then_some(&listed);
        assert_eq!(judge_listed(recorded.as_ref(), listed.updated_at, state), expected, "{case}");
    }
}
