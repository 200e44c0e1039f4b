//! The auditor finds each kind of defect: honest records pass, and records with one thing changed do not.

use std::collections::BTreeMap;

use surehook_drill::audit::audit;
use surehook_drill::records::{Arrival, Built, Delivery, RecordedEvent, Records, Repository, Status, ZEROS};
use surehook_drill::verdict::Verdict;
use surehook_testkit::rng::SeededRng;

const REPOSITORIES: [&str; 2] = ["left", "right"];
const REFS: [&str; 3] = ["refs/heads/main", "refs/heads/topic", "refs/tags/v1"];

/// What honest clients, disk, sender and receiver would have written down.
fn honest(seed: u64) -> Records {
    let mut rng = SeededRng::new(seed);
    let mut records = Records::default();
    let mut next = 0;
    for name in REPOSITORIES {
        let mut repository = Repository::default();
        let mut sender_status: BTreeMap<&str, String> = BTreeMap::new();
        let steps = 20 + rng.below(20);
        for sequence in 1..=i64::try_from(steps).expect("a small number") {
            let ref_name = *rng.pick(&REFS);
            let before = sender_status.get(ref_name).cloned().unwrap_or_else(|| ZEROS.into());
            next += 1;
            let is_deletion = before != ZEROS && rng.one_in(5);
            let after = if is_deletion { ZEROS.to_owned() } else { format!("{next:040x}") };
            let step = (ref_name.to_owned(), after.clone());
            *repository.attempted.entry(step.clone()).or_default() += 1;
            // Some clients died before they heard of it.
            if !rng.one_in(4) {
                repository.accepted.push(step);
            }
            match after.as_str() {
                ZEROS => drop((repository.paths.remove(ref_name), repository.refs.remove(ref_name))),
                value => {
                    let path = repository.paths.entry(ref_name.into()).or_insert_with(|| vec![before.clone()]);
                    path.push(value.into());
                    repository.refs.insert(ref_name.into(), value.into());
                }
            }
            sender_status.insert(ref_name, after.clone());
            let (event_id, webhook_id) = (format!("event-{next}"), format!("webhook-{next}"));
            let (repository, body_hash) = (name.to_owned(), format!("hash-{next}"));
            records.recorded.push(RecordedEvent {
                event_id: event_id.clone(),
                repository: repository.clone(),
                name: ref_name.into(),
                before,
                after,
                sequence,
                epoch: "epoch".into(),
                body_hash: body_hash.clone(),
            });
            records.deliveries.push(Delivery {
                delivery_id: webhook_id.clone(),
                event_id: event_id.clone(),
                status: Status::Published,
            });
            records.builds.push(Built { webhook_id: webhook_id.clone(), found_commit: true });
            records.arrivals.push(Arrival { webhook_id, event_id, repository, body_hash, is_finished: true });
        }
        // One push was refused, and its client heard it.
        let refused = (REFS[0].to_owned(), "f".repeat(40));
        repository.attempted.insert(refused.clone(), 1);
        repository.refused.push(refused);
        records.repositories.insert(name.into(), repository);
    }
    records
}

/// Changes honest records of many seeds and says what the auditor finds.
fn each(change: impl Fn(&mut Records, &mut SeededRng), check: impl Fn(&Verdict)) {
    for seed in 0..200 {
        let mut records = honest(seed);
        change(&mut records, &mut SeededRng::new(seed + 1000));
        let verdict = audit(&records);
        check(&verdict);
    }
}

fn any(rng: &mut SeededRng, count: usize) -> usize {
    usize::try_from(rng.below(count as u64)).expect("a place in memory")
}

#[test]
fn consistent_records_pass() {
    each(
        |_, _| (),
        |verdict| {
            assert!(verdict.is_clean(), "{verdict:?}");
            assert_eq!((verdict.dead, verdict.delivered), (0, verdict.events));
        },
    );
}

#[test]
fn missing_event_counts_as_lost() {
    each(
        |records, rng| {
            let at = any(rng, records.recorded.len());
            let id = records.recorded.remove(at).event_id;
            records.deliveries.retain(|delivery| delivery.event_id != id);
            let gone = records.arrivals.iter().position(|arrival| arrival.event_id == id).expect("it arrived");
            let webhook_id = records.arrivals.remove(gone).webhook_id;
            records.builds.retain(|built| built.webhook_id != webhook_id);
        },
        // Even where neither a client nor a log speaks of it: its number is missing, or its chain broken.
        |verdict| assert!(verdict.lost + verdict.out_of_order > 0 && !verdict.is_clean(), "{verdict:?}"),
    );
}

#[test]
fn published_delivery_without_arrival_counts_as_lost() {
    each(
        |records, rng| {
            let at = any(rng, records.arrivals.len());
            let webhook_id = records.arrivals.remove(at).webhook_id;
            records.builds.retain(|built| built.webhook_id != webhook_id);
        },
        |verdict| assert_eq!(verdict.lost, 1, "{verdict:?}"),
    );
}

#[test]
fn event_for_a_rejected_push_counts_as_invented() {
    each(
        |records, rng| {
            let name = *rng.pick(&REPOSITORIES);
            let mut event = records.recorded.iter().rfind(|event| event.repository == name).expect("an event").clone();
            event.event_id = "invented".into();
            event.name = REFS[0].into();
            event.after = "f".repeat(40);
            event.sequence += 1;
            records.recorded.push(event);
        },
        |verdict| assert!(verdict.invented > 0, "{verdict:?}"),
    );
}

#[test]
fn arrival_without_delivery_counts_as_invented() {
    each(
        |records, rng| {
            let mut arrival = records.arrivals[any(rng, records.arrivals.len())].clone();
            arrival.webhook_id = "stranger".into();
            arrival.event_id = "stranger".into();
            records.builds.push(Built { webhook_id: "stranger".into(), found_commit: true });
            records.arrivals.push(arrival);
        },
        |verdict| assert_eq!(verdict.invented, 1, "{verdict:?}"),
    );
}

#[test]
fn swapped_arrivals_count_as_out_of_order() {
    each(
        |records, rng| {
            // The last arrival of a repository is never the first of it.
            let at = 1 + any(rng, 10);
            records.arrivals.swap(at - 1, at);
        },
        |verdict| assert_eq!(verdict.out_of_order, 1, "{verdict:?}"),
    );
}

#[test]
fn second_result_for_one_id_counts_as_built_twice() {
    each(
        |records, rng| {
            let built = records.builds[any(rng, records.builds.len())].clone();
            records.builds.push(built);
        },
        |verdict| assert_eq!(verdict.built_twice, 1, "{verdict:?}"),
    );
}

#[test]
fn an_event_under_a_second_id_is_built_twice() {
    each(
        |records, rng| {
            let mut again = records.arrivals[any(rng, records.arrivals.len())].clone();
            again.webhook_id = "again".into();
            records.deliveries.push(Delivery {
                delivery_id: "again".into(),
                event_id: again.event_id.clone(),
                status: Status::Published,
            });
            records.builds.push(Built { webhook_id: "again".into(), found_commit: true });
            records.arrivals.push(again);
        },
        |verdict| assert_eq!(verdict.built_twice, 1, "{verdict:?}"),
    );
}

#[test]
fn pending_and_dead_deliveries_do_not_count_as_lost() {
    let stays = |status| {
        move |records: &mut Records, rng: &mut SeededRng| {
            let at = any(rng, records.arrivals.len());
            let arrival = records.arrivals.remove(at);
            records.builds.retain(|built| built.webhook_id != arrival.webhook_id);
            let delivery = records.deliveries.iter_mut().find(|delivery| delivery.event_id == arrival.event_id);
            delivery.expect("a delivery").status = status;
        }
    };
    each(stays(Status::Pending), |verdict| assert_eq!((verdict.pending, verdict.lost), (1, 0), "{verdict:?}"));
    each(stays(Status::Dead), |verdict| assert_eq!((verdict.dead, verdict.lost), (1, 0), "{verdict:?}"));
}

#[test]
fn unfinished_build_is_pending_and_missing_result_is_lost() {
    each(
        |records, rng| {
            let at = any(rng, records.arrivals.len());
            records.arrivals[at].is_finished = false;
            let id = records.arrivals[at].webhook_id.clone();
            records.builds.retain(|built| built.webhook_id != id);
        },
        |verdict| assert_eq!((verdict.pending, verdict.lost), (1, 0), "{verdict:?}"),
    );
    each(
        |records, rng| drop(records.builds.remove(any(rng, records.builds.len()))),
        |verdict| assert_eq!(verdict.lost, 1, "{verdict:?}"),
    );
}

#[test]
fn a_changed_body_is_found() {
    each(
        |records, rng| {
            let at = any(rng, records.arrivals.len());
            records.arrivals[at].body_hash = "other".into();
        },
        |verdict| assert_eq!(verdict.changed, 1, "{verdict:?}"),
    );
}

#[test]
fn build_without_its_commit_is_detected() {
    each(
        |records, rng| {
            let at = any(rng, records.builds.len());
            records.builds[at].found_commit = false;
        },
        |verdict| assert_eq!(verdict.built_early, 1, "{verdict:?}"),
    );
}
