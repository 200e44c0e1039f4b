//! Plays examples against the planner.

mod dead_letters;
mod stories;
mod world;

use surehook_core::model::alerts::Alert;
use surehook_core::model::alerts::problem::page::PageMessage;
use surehook_core::model::alerts::problem::scopes::Dependencies;
use surehook_core::model::alerts::problem::{Listing, Member, Problem, RefClass};

use super::*;

const HOUR: i64 = 3600;
const TOO_LARGE: Cause = Cause::Http(413);
const UNAUTHORIZED: Cause = Cause::Http(401);

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn id(name: &str) -> Uuid {
    Uuid::from_u128(name.bytes().fold(0, |hash: u128, byte| hash.wrapping_mul(131).wrapping_add(byte.into())))
}

/// What the store keeps between two plans.
#[derive(Default)]
struct Store {
    pages: Vec<Page>,
    numbers: PageNumbers,
    scopes: Scopes,
    mute: Vec<String>,
    /// The updates of the latest plan.
    updates: Vec<PageUpdate>,
}

impl Store {
    /// Plans and stores the pages, and returns the messages.
    fn check(&mut self, problems: &[OpenProblem], second: i64) -> Vec<PageMessage> {
        let now = at(second);
        self.pages.retain(|page| page.message.alert.resolved_at.is_none_or(|at| now < at + HISTORY));
        let facts = Facts {
            problems,
            scopes: &self.scopes,
            numbers: &self.numbers,
            mute: &self.mute,
            quiet: FLAPPING_QUIET,
            now,
        };
        let Plan { opened, changed, resolved, updates } = plan(facts, &self.pages);
        self.updates = updates;
        let messages = opened.iter().chain(&resolved).map(|page| page.message.clone()).collect();
        for page in changed.into_iter().chain(resolved) {
            let key = &page.message.dedup_key;
            let position = self.pages.iter().position(|old| old.message.dedup_key == *key).unwrap();
            self.pages[position] = page;
        }
        for page in opened {
            self.numbers.record(page.kind.name(), &page.message.alert.subject, page.number);
            self.pages.push(page);
        }
        messages
    }

    /// Like [`Self::check`], with one line for each message.
    fn sent(&mut self, problems: &[OpenProblem], second: i64) -> Vec<String> {
        let line = |message: PageMessage| match message.alert.resolved_at {
            None => format!("{} {} {}", message.alert.kind, message.cause, message.members.join(" ")),
            Some(_) => format!("resolved {}", message.members.join(" ")),
        };
        self.check(problems, second).into_iter().map(line).collect()
    }

    fn put_on_host(&mut self, name: &str, host: &str) {
        self.scopes.0.insert(id(name), Dependencies { host: Some(host.into()), ..Dependencies::default() });
    }
}

fn member(name: &str, cause: Cause, failed_s: i64) -> Member {
    Member { cause, failed_at: Some(at(failed_s)), ..Member::new(id(name), name) }
}

fn open(kind: Kind, name: &str, members: &[Member]) -> OpenProblem {
    let problem = Problem::new(kind, id(name), name, format!("{name} fails")).with_members(members.to_vec());
    OpenProblem { alert_id: id(&format!("{} {name}", kind.name())), ..OpenProblem::unstored(problem, at(0)) }
}

fn with_listing(mut open: OpenProblem, listing: Listing) -> OpenProblem {
    open.problem.listing = listing;
    open
}

fn with_cause(mut open: OpenProblem, cause: Cause) -> OpenProblem {
    open.problem.cause = cause;
    open
}

#[test]
fn an_open_page_hides_neither_another_repository_nor_another_cause() {
    let mut store = Store::default();
    let mut members = vec![member("api", TOO_LARGE, 0)];
    let dead = |members: &[Member]| [open(Kind::DeadLetters, "ci", members)];
    assert_eq!(store.sent(&dead(&members), 0), ["dead_letters http_413 api"]);
    members.push(member("web", TOO_LARGE, 60));
    assert_eq!(store.sent(&dead(&members), 60), ["dead_letters http_413 web"]);
    members.extend([member("api", UNAUTHORIZED, 61), member("web", UNAUTHORIZED, 61)]);
    let [third] = &store.check(&dead(&members), 61)[..] else { panic!("one page") };
    assert_eq!(third.alert.details, "ci fails; cause: HTTP 401; this also affects api, web");
    assert_eq!(third.dedup_key, format!("surehook:dead_letters:{}:3", id("ci")));
    assert!(store.sent(&dead(&members), HOUR).is_empty());
    assert_eq!(store.sent(&[], HOUR), ["resolved api", "resolved web", "resolved api web"]);
}

#[test]
fn a_failure_that_passes_through_its_stages_is_one_page() {
    use Kind::{DeadLetters, EndpointFailing, OldestPending};
    let mut store = Store::default();
    let stage = |kind| open(kind, "ci", &[member("api", TOO_LARGE, 0)]);
    assert_eq!(store.sent(&[stage(EndpointFailing)], 0), ["endpoint_failing http_413 api"]);
    assert!(store.sent(&[stage(DeadLetters)], 100).is_empty());
    assert!(store.sent(&[stage(DeadLetters), stage(OldestPending)], 900).is_empty());
    assert!(store.sent(&[stage(OldestPending)], 2 * HOUR).is_empty());
    assert_eq!(store.sent(&[], 3 * HOUR), ["resolved api"]);
    assert_eq!(store.sent(&[stage(DeadLetters), stage(EndpointFailing)], 4 * HOUR), ["dead_letters http_413 api"]);

    let backlog = open(OldestPending, "ci", &[]);
    assert_eq!(store.sent(&[stage(DeadLetters), backlog], 5 * HOUR), ["oldest_pending unspecified ci"]);
}

#[test]
fn an_open_circuit_names_the_whole_endpoint_for_its_own_cause() {
    let mut store = Store::default();
    let circuit = with_cause(open(Kind::CircuitOpen, "ci", &[]), Cause::ConnectionRefused);
    let waiting = [member("api", Cause::Timeout, 0), member("web", Cause::Unspecified, 0)];
    let mut problems = vec![circuit, open(Kind::OldestPending, "ci", &waiting)];
    assert_eq!(store.sent(&problems, 0), ["circuit_open connection_refused ci"]);
    problems.push(open(Kind::EndpointFailing, "ci", &[member("api", UNAUTHORIZED, 5)]));
    assert_eq!(store.sent(&problems, 5), ["endpoint_failing http_401 api"]);
}

#[test]
fn a_cause_that_comes_and_goes_is_sent_once() {
    use Cause::{ConnectionRefused, Http, Timeout};
    for (causes, pages) in [(&[Http(502), Http(503), Timeout, ConnectionRefused][..], 1), (&[Http(500), Timeout], 2)] {
        let mut store = Store::default();
        let mut sent = Vec::new();
        for (minute, cause) in (0..600).zip(causes.iter().cycle()) {
            let failing = open(Kind::EndpointFailing, "ci", &[member("api", *cause, minute * 60)]);
            sent.extend(store.sent(&[failing], minute * 60));
        }
        assert_eq!(sent.len(), pages, "{sent:?}");
    }
}

#[test]
fn endpoints_on_one_host_share_a_page_that_lists_all_members() {
    let mut store = Store::default();
    let mut problems = Vec::new();
    for number in 0..100 {
        let endpoint = format!("ci-{number:02}");
        store.put_on_host(&endpoint, "ci.example.com");
        let repository = member(&format!("acme/app-{number:02}"), Cause::Unspecified, 0);
        problems.push(open(Kind::BuildMissing, &endpoint, &[repository]));
    }
    let [page] = &store.check(&problems, 0)[..] else { panic!("one page") };
    assert_eq!((page.members.len(), page.subjects.len()), (100, 100));
    assert!(page.alert.details.contains("acme/app-19 and 80 more; also reported for ci-01"), "{}", page.alert.details);
    assert!(store.sent(&problems[99..], 60).is_empty());
    assert_eq!(store.check(&[], 120).len(), 1);
}

#[test]
fn another_endpoint_of_the_host_waits_until_the_named_one_has_recovered() {
    for (host, second, pages) in [("one", 60, 0), ("two", 60, 1), ("one", 2 * HOUR, 1)] {
        let mut store = Store::default();
        store.put_on_host("branches", "one");
        store.put_on_host("reviews", host);
        let unbuilt = |endpoint| open(Kind::BuildMissing, endpoint, &[member("api", Cause::Unspecified, 0)]);
        assert_eq!(store.sent(&[unbuilt("branches")], 0).len(), 1);
        assert_eq!(store.sent(&[unbuilt("branches"), unbuilt("reviews")], second).len(), pages, "{host} {second}");
        assert_eq!(store.sent(&[unbuilt("reviews")], second + 5).len(), 2 - pages, "{host} {second}");
    }
}

#[test]
fn a_failed_proxy_or_resolver_is_one_page_that_hides_no_later_host() {
    for (cause, pages) in [(Cause::Proxy, 1), (Cause::Dns, 1), (Cause::ConnectionRefused, 2)] {
        for kind in [Kind::CircuitOpen, Kind::EndpointFailing] {
            let mut store = Store::default();
            let problems = ["ci", "deploy", "later"].map(|name| {
                store.put_on_host(name, name);
                let members = Vec::from_iter((kind == Kind::EndpointFailing).then(|| member("api", cause, 0)));
                with_cause(open(kind, name, &members), cause)
            });
            assert_eq!(store.check(&problems[..2], 0).len(), pages, "{kind:?} {cause}");
            assert_eq!(store.check(&problems, 60)[0].subjects, ["later"], "{kind:?} {cause}");
        }
    }
}

#[test]
fn a_member_that_fails_after_it_has_worked_is_sent_again() {
    let mut store = Store::default();
    let unbuilt = |worked_s, failed_s| {
        let api = Member { worked_at: Some(at(worked_s)), ..member("api", Cause::Unspecified, failed_s) };
        [open(Kind::BuildMissing, "ci", &[api])]
    };
    for (worked_s, failed_s, pages) in [(0, 10, 1), (0, 60, 0), (70, 80, 1), (70, 200, 0)] {
        assert_eq!(store.sent(&unbuilt(worked_s, failed_s), failed_s).len(), pages, "{failed_s}");
    }
}

#[test]
fn a_tentative_member_sends_no_page_but_joins_one_and_keeps_it_open() {
    let mut store = Store::default();
    let web = Member { is_tentative: true, ..member("web", UNAUTHORIZED, 0) };
    let failing = |members: &[Member]| [open(Kind::EndpointFailing, "ci", members)];
    assert!(store.sent(&failing(std::slice::from_ref(&web)), 0).is_empty());
    assert_eq!(store.sent(&failing(&[member("api", UNAUTHORIZED, 0), web.clone()]), 5).len(), 1);
    assert!(store.sent(&failing(&[web]), 10).is_empty());
    assert!(store.sent(&[with_listing(open(Kind::EndpointFailing, "ci", &[]), Listing::Partial)], 15).is_empty());
    assert!(store.sent(&failing(&[member("web", UNAUTHORIZED, 0)]), 60).is_empty());
}

#[test]
fn a_problem_explains_only_its_members_and_what_depends_on_it() {
    use Kind::{
        CaptureFailing, FilesInaccessible, PollsOverdue, PushesFailing, RepositoryUnavailable, SelfCheckFailing,
        StorageUnavailable,
    };
    let hosted = [member("hosted", Cause::Unspecified, 0)];
    for (cause, kind, name, pages) in [
        (open(StorageUnavailable, "watch", &[]), CaptureFailing, "watched", 1),
        (open(StorageUnavailable, "watch", &[]), CaptureFailing, "hosted", 2),
        (open(StorageUnavailable, "watch", &[]), PollsOverdue, "elsewhere", 2),
        (open(StorageUnavailable, "storage", &[]), CaptureFailing, "hosted", 1),
        (open(StorageUnavailable, "storage", &[]), SelfCheckFailing, "storage", 1),
        (open(StorageUnavailable, "storage", &[]), SelfCheckFailing, "elsewhere", 2),
        (open(RepositoryUnavailable, "hosted", &[]), CaptureFailing, "hosted", 1),
        (open(RepositoryUnavailable, "hosted", &[]), CaptureFailing, "watched", 2),
        (open(FilesInaccessible, "storage", &hosted), PushesFailing, "hosted", 1),
        (open(FilesInaccessible, "storage", &hosted), PushesFailing, "watched", 2),
        (open(FilesInaccessible, "hosted", &[]), PushesFailing, "watched", 2),
        (open(FilesInaccessible, "hosted", &[]), PushesFailing, "elsewhere", 2),
    ] {
        let mut store = Store::default();
        for subject in ["storage", "hosted", "watch", "watched"] {
            let watch_id = subject.starts_with("watch").then(|| id("watch"));
            store.scopes.0.insert(id(subject), Dependencies { storage_id: Some(id("storage")), watch_id, host: None });
        }
        let problems = [open(kind, name, &[]), cause];
        assert_eq!(store.sent(&problems, 0).len(), pages, "{problems:?}");
        // The effect is sent if it outlasts its cause by a minute.
        assert_eq!(store.sent(&problems[..1], 10).len(), 1);
        assert_eq!(store.sent(&problems[..1], 70).len(), 2 - pages, "{problems:?}");
    }
}

#[test]
fn a_muted_kind_sends_no_page_and_explains_nothing() {
    let mut store = Store { mute: vec!["disk_full".into()], ..Store::default() };
    let problems = [open(Kind::DiskFull, "storage", &[]), open(Kind::CaptureFailing, "app", &[])];
    assert_eq!(store.sent(&problems, 0), ["capture_failing unspecified app"]);
}

#[test]
fn an_inherited_page_takes_the_members_of_its_problem_and_keeps_its_key() {
    let subject = format!("{}:suffix", id("ci"));
    let mut old = with_listing(open(Kind::BuildMissing, "ci", &[]), Listing::Unknown);
    old.problem.subject.clone_from(&subject);
    let kind = Kind::BuildMissing.name().to_owned();
    let name = String::new();
    let details = String::new();
    let alert = Alert { alert_id: old.alert_id, kind, subject, name, details, opened_at: at(0), resolved_at: None };
    let message = PageMessage::new(alert, 1);
    let key = message.dedup_key.clone();
    let mut store = Store::default();
    store.pages.push(Page::inherited(message, Kind::BuildMissing, 1, String::new()));
    let [api, web] = ["api", "web"].map(|name| member(name, Cause::Unspecified, 0));
    let unbuilt = |members: &[Member]| [open(Kind::BuildMissing, "ci", members)];
    assert!(store.sent(&[old], 10).is_empty());
    assert!(store.sent(&unbuilt(std::slice::from_ref(&api)), 20).is_empty());
    assert_eq!(store.sent(&unbuilt(&[api, web.clone()]), 30), ["build_missing unspecified web"]);
    assert_eq!(store.check(&unbuilt(&[web]), 40)[0].dedup_key, key);
}

#[test]
fn an_inherited_page_about_one_outage_does_not_take_another() {
    for (suffix, messages) in [("first", 0), ("second", 2)] {
        let outage = |suffix| format!("{}/{suffix}", id("forge"));
        let mut old = with_listing(open(Kind::HooksLost, "forge", &[]), Listing::Unknown);
        old.problem.subject = outage("first");
        let mut store = Store::default();
        store.check(&[old], 0);
        let current = open(Kind::HooksLost, "forge", &[Member::new(outage(suffix), "forge")]);
        assert_eq!(store.check(&[current], 60).len(), messages, "{suffix}");
    }
}

/// Lets 200 repositories fail evenly over this time. Returns the second and the size of each page.
fn outage(store: &mut Store, duration_s: i64) -> Vec<(i64, usize)> {
    let failing = |number: i64| member(&number.to_string(), TOO_LARGE, duration_s * number / 200);
    let all = Vec::from_iter((0..200).map(failing));
    let mut sent: Vec<(i64, usize)> = Vec::new();
    for second in (0..8 * HOUR).step_by(15) {
        let failed = all.iter().filter(|member| member.failed_at <= Some(at(second))).count();
        let messages = store.check(&[open(Kind::DeadLetters, "ci", &all[..failed])], second);
        sent.extend(messages.iter().map(|message| (second, message.members.len())));
        if sent.iter().map(|(_, members)| members).sum::<usize>() == all.len() {
            break;
        }
    }
    sent
}

#[test]
fn an_outage_of_200_repositories_is_a_few_pages() {
    for (duration_s, pages, named_by_s) in [(0, 1, 0), (10, 2, 15), (45, 3, 75), (600, 5, 1875)] {
        let sent = outage(&mut Store::default(), duration_s);
        assert_eq!(sent.len(), pages, "{duration_s} s: {sent:?}");
        assert_eq!(sent.iter().map(|(_, members)| members).sum::<usize>(), 200, "{duration_s} s");
        assert!(sent.last().unwrap().0 <= named_by_s, "{duration_s} s: {sent:?}");
    }
}

#[test]
fn an_outage_delays_only_further_pages_of_its_own_cause() {
    let relapsed = Member { worked_at: Some(at(1900)), ..member("7", TOO_LARGE, 2000) };
    for (new, pages) in [(member("new", TOO_LARGE, 2000), 0), (member("new", UNAUTHORIZED, 2000), 1), (relapsed, 1)] {
        let mut store = Store::default();
        outage(&mut store, 600);
        let mut members = Vec::from_iter((0..200).map(|number| member(&number.to_string(), TOO_LARGE, 0)));
        members.push(new.clone());
        assert_eq!(store.sent(&[open(Kind::DeadLetters, "ci", &members)], 2000).len(), pages, "{new:?}");
    }
}

fn alerting_kinds() -> impl Iterator<Item = Kind> {
    Kind::ALL.iter().copied().filter(|kind| kind.severity().is_some())
}

#[test]
fn flapping_of_any_kind_delays_the_resolve_and_never_the_page() {
    for kind in alerting_kinds() {
        let mut store = Store::default();
        let mut sent = Vec::new();
        for minute in 0..120 {
            let is_failing = (minute <= 80 && minute % 4 == 0) || minute >= 100;
            let problems = Vec::from_iter(is_failing.then(|| open(kind, "app", &[])));
            let messages = store.check(&problems, minute * 60);
            sent.extend(messages.iter().map(|message| (minute, message.alert.resolved_at.is_none())));
        }
        assert_eq!(
            sent,
            [(0, true), (1, false), (4, true), (5, false), (8, true), (91, false), (100, true)],
            "{kind:?}"
        );
    }
}

#[test]
fn a_member_that_keeps_failing_between_successes_is_sent_three_times() {
    let mut store = Store::default();
    let mut relapse = |second| {
        let orders = Member { worked_at: Some(at(second - 1)), ..member("orders", TOO_LARGE, second) };
        store.check(&[open(Kind::DeadLetters, "ci", &[orders])], second).len()
    };
    assert_eq!((0..2 * HOUR).step_by(60).map(&mut relapse).sum::<usize>(), 3);
    assert_eq!(relapse(3 * HOUR), 1);
}

#[test]
fn ten_times_the_failures_of_any_kind_are_sent_again() {
    for kind in alerting_kinds() {
        let mut store = Store::default();
        for (minute, (failures, pages)) in (0..).zip([(1, 1), (9, 0), (10, 1), (99, 0), (100, 1), (100, 0)]) {
            let api = Member { failures, ..member("api", TOO_LARGE, 0) };
            let web = Member { failures: 50, ..member("web", TOO_LARGE, 0) };
            assert_eq!(store.check(&[open(kind, "ci", &[api, web])], minute * 60).len(), pages, "{kind:?} {failures}");
        }
    }
}

fn unbuilt_refs(classes: &[RefClass], failures: u64) -> [OpenProblem; 1] {
    let of_class = |refs: &RefClass| Member { refs: Some(*refs), failures, ..member("api", Cause::NoStatus, 0) };
    [open(Kind::BuildMissing, "ci", &Vec::from_iter(classes.iter().map(of_class)))]
}

#[test]
fn the_default_branch_and_tags_wait_for_no_other_ref() {
    use RefClass::{DefaultBranch, Other, Tags};
    for (first, second, pages) in [(Other, DefaultBranch, 1), (DefaultBranch, Tags, 1), (DefaultBranch, Other, 0)] {
        let mut store = Store::default();
        store.check(&unbuilt_refs(&[first], 1), 0);
        assert_eq!(store.check(&unbuilt_refs(&[first, second], 1), 60).len(), pages, "{second:?}");
        assert_eq!(store.check(&unbuilt_refs(&[second], 1), 120).len(), 2 - pages, "{second:?}");
    }
}

#[test]
fn a_page_of_release_0_5_0_takes_the_refs_and_counts_that_are_first_known() {
    use RefClass::{DefaultBranch, Other, Tags};
    let mut store = Store::default();
    let released = [open(Kind::BuildMissing, "ci", &[member("api", Cause::NoStatus, 0)])];
    store.check(&released, 0);
    let named = serde_json::json!([
        { "kind": "build_missing", "subject": id("ci"), "member": id("api"), "cause": "no_status", "named_at": at(0) }
    ]);
    store.pages[0].named = serde_json::from_value(named).unwrap();
    assert!(store.sent(&released, 60).is_empty());
    assert!(store.sent(&unbuilt_refs(&[Other, Tags], 50), 120).is_empty());
    assert_eq!(store.sent(&unbuilt_refs(&[Other, Tags, DefaultBranch], 50), 180).len(), 1);
    assert_eq!(store.sent(&[], 240), ["resolved api", "resolved api"]);
}

#[test]
fn a_second_fault_of_the_database_is_sent_unless_the_first_explains_it() {
    for (first, second, cause, expected) in [
        (Kind::DiskFull, Kind::DatabaseAway, Cause::ConnectionRefused, 1),
        (Kind::DatabaseUnwritable, Kind::DatabaseAway, Cause::ConnectionRefused, 1),
        (Kind::DiskFull, Kind::DatabaseUnwritable, Cause::ReadOnly, 1),
        (Kind::DiskFull, Kind::DatabaseUnwritable, Cause::NoSpace, 0),
        (Kind::DatabaseAway, Kind::DiskFull, Cause::NoSpace, 0),
    ] {
        let mut store = Store::default();
        let problems = [open(first, "database", &[]), with_cause(open(second, "database", &[]), cause)];
        assert_eq!(store.sent(&problems[..1], 0).len(), 1);
        assert_eq!(store.sent(&problems, 60).len(), expected, "{first:?}, then {second:?}");
    }
}
