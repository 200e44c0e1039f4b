//! The audit of the forge-format endpoint finds each kind of defect.

use serde_json::json;
use surehook_drill::forge::{Format, audit};
use surehook_drill::records::{Delivery, RecordedEvent, Records, Status, ZEROS};
use surehook_drill::verdict::Verdict;

/// Events 0 and 1 pass the filter; 2 and 3 do not.
const REFS: [&str; 4] = ["refs/heads/shared", "refs/tags/client-1-0", "refs/heads/client-1/1", "refs/tags/client-1-1"];

/// Audits requests given as (event whose delivery id was sent, event that the body describes).
fn findings(requests: &[(usize, usize)], status: Status) -> Vec<(&'static str, usize)> {
    let event = |(sequence, name): (i64, &str)| RecordedEvent {
        event_id: name.into(),
        repository: "app".into(),
        name: name.into(),
        before: ZEROS.into(),
        after: "abc".into(),
        sequence,
        epoch: String::new(),
        body_hash: String::new(),
    };
    let request = |&(id, body): &(usize, usize)| {
        let body = json!({"repository": {"name": "app"}, "ref": REFS[body], "before": ZEROS, "after": "abc"});
        (REFS[id].to_owned(), body.to_string().into())
    };
    let records = Records { recorded: (1..).zip(REFS).map(event).collect(), ..Records::default() };
    let deliveries = REFS.map(|name| Delivery { delivery_id: name.into(), event_id: name.into(), status });
    let mut verdict = Verdict::default();
    audit(Format::Github, &records, &deliveries, &requests.iter().map(request).collect::<Vec<_>>(), &mut verdict);
    verdict.wrong().into_iter().filter(|(_, count)| *count > 0).collect()
}

#[test]
fn identical_repeats_pass() {
    assert_eq!(findings(&[(0, 0), (1, 1), (0, 0)], Status::Published), []);
}

#[test]
fn each_defect_is_found() {
    assert_eq!(findings(&[(0, 0)], Status::Published), [("lost", 1)]);
    assert_eq!(findings(&[(0, 0), (1, 1), (2, 2), (3, 3)], Status::Published), [("invented", 2)]);
    assert_eq!(findings(&[(1, 1), (0, 0)], Status::Published), [("out of order", 1)]);
    assert_eq!(findings(&[(0, 0), (1, 0)], Status::Published), [("changed bodies", 1)]);
    assert_eq!(findings(&[(0, 0), (1, 1), (1, 0)], Status::Published), [("changed bodies", 1)]);
    assert_eq!(findings(&[], Status::Pending), [("still pending", 4)]);
}
