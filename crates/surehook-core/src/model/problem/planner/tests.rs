//! Plays examples against the planner.

use super::*;
use crate::model::alert::Alert;
use crate::model::problem::Member;
use crate::model::problem::page::PageMessage;
use crate::model::problem::scopes::Dependencies;

const HOUR: i64 = 3600;
const TOO_LARGE: Cause = Cause::Http(413);
const UNAUTHORIZED: Cause = Cause::Http(401);

pub(super) fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

pub(super) fn id(name: &str) -> Uuid {
    Uuid::from_u128(name.bytes().fold(0, |hash: u128, byte| hash.wrapping_mul(131).wrapping_add(byte.into())))
}

/// What the store keeps between two plans.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) pages: Vec<Page>,
    numbers: PageNumbers,
    pub(super) scopes: Scopes,
    pub(super) mute: Vec<String>,
}

impl Ledger {
    /// Plans and stores the pages, and returns the messages.
    pub(super) fn check(&mut self, problems: &[OpenProblem], second: i64) -> Vec<PageMessage> {
        let now = at(second);
        self.pages.retain(|page| page.message.alert.resolved_at.is_none_or(|at| now < at + HISTORY));
        let facts = Facts { problems, scopes: &self.scopes, numbers: &self.numbers, mute: &self.mute, now };
        let Plan { opened, changed, resolved } = plan(facts, &self.pages);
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

fn with_cause(mut open: OpenProblem, cause: Cause) -> OpenProblem {
    open.problem.cause = cause;
    open
}

#[test]
fn an_open_page_hides_neither_another_repository_nor_another_cause() {
    let mut ledger = Ledger::default();
    let mut members = vec![member("api", TOO_LARGE, 0)];
    let dead = |members: &[Member]| [open(Kind::DeadLetters, "ci", members)];
    assert_eq!(ledger.sent(&dead(&members), 0), ["dead_letters http_413 api"]);
    members.push(member("web", TOO_LARGE, 60));
    assert_eq!(ledger.sent(&dead(&members), 60), ["dead_letters http_413 web"]);
    members.extend([member("api", UNAUTHORIZED, 61), member("web", UNAUTHORIZED, 61)]);
    let [third] = &ledger.check(&dead(&members), 61)[..] else { panic!("one page") };
    assert_eq!(third.alert.details, "ci fails; cause: HTTP 401; this also affects api, web");
    assert_eq!(third.dedup_key, format!("surehook:dead_letters:{}:3", id("ci")));
    assert!(ledger.sent(&dead(&members), HOUR).is_empty());
    assert_eq!(ledger.sent(&[], HOUR), ["resolved api", "resolved web", "resolved api web"]);
}

#[test]
fn a_failure_that_passes_through_its_stages_is_one_page() {
    use Kind::{DeadLetters, EndpointFailing, OldestPending};
    let mut ledger = Ledger::default();
    let stage = |kind| open(kind, "ci", &[member("api", TOO_LARGE, 0)]);
    assert_eq!(ledger.sent(&[stage(EndpointFailing)], 0), ["endpoint_failing http_413 api"]);
    assert!(ledger.sent(&[stage(DeadLetters)], 100).is_empty());
    assert!(ledger.sent(&[stage(DeadLetters), stage(OldestPending)], 900).is_empty());
    assert!(ledger.sent(&[stage(OldestPending)], 2 * HOUR).is_empty());
    assert_eq!(ledger.sent(&[], 3 * HOUR), ["resolved api"]);
    assert_eq!(ledger.sent(&[stage(DeadLetters), stage(EndpointFailing)], 4 * HOUR), ["dead_letters http_413 api"]);

    let backlog = open(OldestPending, "ci", &[]);
    assert_eq!(ledger.sent(&[stage(DeadLetters), backlog], 5 * HOUR), ["oldest_pending unspecified ci"]);
}

#[test]
fn an_open_circuit_names_the_whole_endpoint_for_its_own_cause() {
    let mut ledger = Ledger::default();
    let circuit = with_cause(open(Kind::CircuitOpen, "ci", &[]), Cause::ConnectionRefused);
    let waiting = [member("api", Cause::Timeout, 0), member("web", Cause::Unspecified, 0)];
    let mut problems = vec![circuit, open(Kind::OldestPending, "ci", &waiting)];
    assert_eq!(ledger.sent(&problems, 0), ["circuit_open connection_refused ci"]);
    problems.push(open(Kind::EndpointFailing, "ci", &[member("api", UNAUTHORIZED, 5)]));
    assert_eq!(ledger.sent(&problems, 5), ["endpoint_failing http_401 api"]);
}

#[test]
fn a_cause_that_comes_and_goes_is_sent_once() {
    use Cause::{ConnectionRefused, Http, Timeout};
    for (causes, pages) in [(&[Http(502), Http(503), Timeout, ConnectionRefused][..], 1), (&[Http(500), Timeout], 2)] {
        let mut ledger = Ledger::default();
        let mut sent = Vec::new();
        for (minute, cause) in (0..600).zip(causes.iter().cycle()) {
            let failing = open(Kind::EndpointFailing, "ci", &[member("api", *cause, minute * 60)]);
            sent.extend(ledger.sent(&[failing], minute * 60));
        }
        assert_eq!(sent.len(), pages, "{sent:?}");
    }
}

#[test]
fn endpoints_on_one_host_share_a_page_that_lists_all_members() {
    let mut ledger = Ledger::default();
    let mut problems = Vec::new();
    for number in 0..100 {
        let endpoint = format!("ci-{number:02}");
        ledger.put_on_host(&endpoint, "ci.example.com");
        let repository = member(&format!("acme/app-{number:02}"), Cause::Unspecified, 0);
        problems.push(open(Kind::BuildMissing, &endpoint, &[repository]));
    }
    let [page] = &ledger.check(&problems, 0)[..] else { panic!("one page") };
    assert_eq!((page.members.len(), page.subjects.len()), (100, 100));
    assert!(page.alert.details.contains("acme/app-22 and 77 more; also reported for ci-01"), "{}", page.alert.details);
    assert!(ledger.sent(&problems[99..], 60).is_empty());
    assert_eq!(ledger.check(&[], 120).len(), 1);
}

#[test]
fn a_repository_is_sent_once_for_the_endpoints_of_one_host() {
    for (host, second, pages) in [("one", 60, 0), ("two", 60, 1), ("one", 2 * HOUR, 1)] {
        let mut ledger = Ledger::default();
        ledger.put_on_host("branches", "one");
        ledger.put_on_host("reviews", host);
        let unbuilt = |endpoint| open(Kind::BuildMissing, endpoint, &[member("api", Cause::Unspecified, 0)]);
        assert_eq!(ledger.sent(&[unbuilt("branches")], 0).len(), 1);
        assert_eq!(ledger.sent(&[unbuilt("branches"), unbuilt("reviews")], second).len(), pages, "{host} {second}");
        assert_eq!(ledger.sent(&[unbuilt("reviews")], 3 * HOUR).len(), pages, "{host} {second}");
    }
}

#[test]
fn a_member_that_fails_after_it_has_worked_is_sent_again() {
    let mut ledger = Ledger::default();
    let unbuilt = |worked_s, failed_s| {
        let api = Member { worked_at: Some(at(worked_s)), ..member("api", Cause::Unspecified, failed_s) };
        [open(Kind::BuildMissing, "ci", &[api])]
    };
    for (worked_s, failed_s, pages) in [(0, 10, 1), (0, 60, 0), (70, 80, 1), (70, 200, 0)] {
        assert_eq!(ledger.sent(&unbuilt(worked_s, failed_s), failed_s).len(), pages, "{failed_s}");
    }
}

#[test]
fn a_tentative_member_sends_no_page_but_joins_one_and_keeps_it_open() {
    let mut ledger = Ledger::default();
    let web = Member { is_tentative: true, ..member("web", UNAUTHORIZED, 0) };
    let failing = |members: &[Member]| [open(Kind::EndpointFailing, "ci", members)];
    assert!(ledger.sent(&failing(std::slice::from_ref(&web)), 0).is_empty());
    assert_eq!(ledger.sent(&failing(&[member("api", UNAUTHORIZED, 0), web.clone()]), 5).len(), 1);
    assert!(ledger.sent(&failing(&[web]), 10).is_empty());
    assert!(ledger.sent(&failing(&[Member::unlisted(id("ci"))]), 15).is_empty());
    assert!(ledger.sent(&failing(&[member("web", UNAUTHORIZED, 0)]), 60).is_empty());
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
        let mut ledger = Ledger::default();
        for subject in ["storage", "hosted", "watch", "watched"] {
            let watch_id = subject.starts_with("watch").then(|| id("watch"));
            ledger.scopes.0.insert(id(subject), Dependencies { storage_id: Some(id("storage")), watch_id, host: None });
        }
        let problems = [open(kind, name, &[]), cause];
        assert_eq!(ledger.sent(&problems, 0).len(), pages, "{problems:?}");
        // The effect is sent if it outlasts its cause by a minute.
        assert_eq!(ledger.sent(&problems[..1], 10).len(), 1);
        assert_eq!(ledger.sent(&problems[..1], 70).len(), 2 - pages, "{problems:?}");
    }
}

#[test]
fn a_muted_kind_sends_no_page_and_explains_nothing() {
    let mut ledger = Ledger { mute: vec!["disk_full".into()], ..Ledger::default() };
    let problems = [open(Kind::DiskFull, "storage", &[]), open(Kind::CaptureFailing, "app", &[])];
    assert_eq!(ledger.sent(&problems, 0), ["capture_failing unspecified app"]);
}

#[test]
fn an_inherited_page_takes_the_members_of_its_problem_and_keeps_its_key() {
    let subject = format!("{}:suffix", id("ci"));
    let mut old = OpenProblem { is_described: false, ..open(Kind::BuildMissing, "ci", &[]) };
    old.problem.subject.clone_from(&subject);
    let kind = Kind::BuildMissing.name().to_owned();
    let name = String::new();
    let details = String::new();
    let alert = Alert { alert_id: old.alert_id, kind, subject, name, details, opened_at: at(0), resolved_at: None };
    let message = PageMessage::new(alert, 1);
    let key = message.dedup_key.clone();
    let mut ledger = Ledger::default();
    ledger.pages.push(Page::inherited(message, Kind::BuildMissing, 1, String::new()));
    let [api, web] = ["api", "web"].map(|name| member(name, Cause::Unspecified, 0));
    let unbuilt = |members: &[Member]| [open(Kind::BuildMissing, "ci", members)];
    assert!(ledger.sent(&[old], 10).is_empty());
    assert!(ledger.sent(&unbuilt(std::slice::from_ref(&api)), 20).is_empty());
    assert_eq!(ledger.sent(&unbuilt(&[api, web.clone()]), 30), ["build_missing unspecified web"]);
    assert_eq!(ledger.check(&unbuilt(&[web]), 40)[0].dedup_key, key);
}

#[test]
fn an_inherited_page_about_one_outage_does_not_take_another() {
    for (suffix, messages) in [("first", 0), ("second", 2)] {
        let outage = |suffix| format!("{}/{suffix}", id("forge"));
        let mut old = OpenProblem { is_described: false, ..open(Kind::HooksLost, "forge", &[]) };
        old.problem.subject = outage("first");
        let mut ledger = Ledger::default();
        ledger.check(&[old], 0);
        let current = open(Kind::HooksLost, "forge", &[Member::new(outage(suffix), "forge")]);
        assert_eq!(ledger.check(&[current], 60).len(), messages, "{suffix}");
    }
}

/// Lets 200 repositories fail evenly over this time. Returns the second and the size of each page.
fn outage(ledger: &mut Ledger, duration_s: i64) -> Vec<(i64, usize)> {
    let failing = |number: i64| member(&number.to_string(), TOO_LARGE, duration_s * number / 200);
    let all = Vec::from_iter((0..200).map(failing));
    let mut sent: Vec<(i64, usize)> = Vec::new();
    for second in (0..8 * HOUR).step_by(15) {
        let failed = all.iter().filter(|member| member.failed_at <= Some(at(second))).count();
        let messages = ledger.check(&[open(Kind::DeadLetters, "ci", &all[..failed])], second);
        sent.extend(messages.iter().map(|message| (second, message.members.len())));
        if sent.iter().map(|(_, members)| members).sum::<usize>() == all.len() {
            break;
        }
    }
    sent
}

#[test]
fn an_outage_of_200_repositories_is_a_few_pages() {
    for (duration_s, pages, named_by_s) in
        [(0, 1, 0), (10, 2, 15), (45, 3, 75), (600, 5, 1875), (HOUR, 9, 2 * HOUR), (3 * HOUR, 10, 4 * HOUR)]
    {
        let sent = outage(&mut Ledger::default(), duration_s);
        assert_eq!(sent.len(), pages, "{duration_s} s: {sent:?}");
        assert_eq!(sent.iter().map(|(_, members)| members).sum::<usize>(), 200, "{duration_s} s");
        assert!(sent.last().unwrap().0 <= named_by_s, "{duration_s} s: {sent:?}");
    }
}

#[test]
fn an_outage_delays_only_further_pages_of_its_own_cause() {
    let relapsed = Member { worked_at: Some(at(1900)), ..member("7", TOO_LARGE, 2000) };
    for (new, pages) in [(member("new", TOO_LARGE, 2000), 0), (member("new", UNAUTHORIZED, 2000), 1), (relapsed, 1)] {
        let mut ledger = Ledger::default();
        outage(&mut ledger, 600);
        let mut members = Vec::from_iter((0..200).map(|number| member(&number.to_string(), TOO_LARGE, 0)));
        members.push(new.clone());
        assert_eq!(ledger.sent(&[open(Kind::DeadLetters, "ci", &members)], 2000).len(), pages, "{new:?}");
    }
}

#[test]
fn a_problem_that_keeps_opening_and_resolving_sends_one_series_an_hour() {
    let mut ledger = Ledger::default();
    let mut triggers = 0;
    for second in (0..3 * HOUR).step_by(60) {
        let problem = OpenProblem { opened_at: at(second), ..open(Kind::RefLocked, "app", &[]) };
        triggers += ledger.check(&[problem], second).len();
        ledger.check(&[], second + 30);
    }
    // Six separate faults and two spaced pages. The next wait is so long that it ends the series.
    assert_eq!(triggers, 3 * 8);
}
