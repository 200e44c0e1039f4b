//! The rules of "Which refs are sent" in `docs/guides/forges.md`, one row each. Times are in seconds.

use super::InParent::{Absent, Behind, Same};
use super::Provenance::{Copy, Existing, New, Unclear};
use super::Verdict::{Creation, Hold, Nothing, UpdateFrom};
use super::*;
use crate::model::forges::remote::RemoteUrl;

const DAY: i64 = 24 * 3600;

#[test]
fn the_creation_time_shows_how_a_repository_came_to_be_listed() {
    const FIRST_LISTING: i64 = -1000;
    const PREVIOUS_LISTING: i64 = 0;
    const NOW: i64 = 60;
    let created = |seconds| ForgeRepository { created_at: Some(at(seconds)), ..repository() };
    let copied = |seconds| ForgeRepository { is_copy: true, ..created(seconds) };
    let mut failures = Vec::new();
    for (name, repository, provenance, since) in [
        ("created since the previous listing", created(30), New, 30),
        ("created 5 s before a listing that lacked it", created(-5), New, -5),
        ("created 6 s before it", created(-6), Unclear, -6),
        ("created 2 minutes before it", created(-120), Unclear, -120),
        ("created earlier, so transferred or newly visible", created(-121), Existing, NOW),
        ("without a creation time", repository(), Unclear, PREVIOUS_LISTING),
        ("a new fork or import is judged from its creation", copied(30), Copy, 30),
        ("a fork or import that a listing lacked is not held", copied(-6), Copy, -6),
        ("an old fork or import is judged from now", copied(-121), Copy, NOW),
    ] {
        let found = FirstFetch::found(&repository, [at(FIRST_LISTING), at(PREVIOUS_LISTING)], at(NOW));
        if found.provenance != provenance || found.since != at(since) {
            failures.push(format!("{name}: got {found:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_repository_that_is_older_than_the_connection_is_never_new() {
    let first_listing = at(0) + SignedDuration::from_millis(900);
    for (name, created_s, expected) in [
        ("created in the second before `forge add`", -1, Existing),
        ("created in the same second, as a forge rounds it", 0, New),
    ] {
        let repository = ForgeRepository { created_at: Some(at(created_s)), ..repository() };
        assert_eq!(FirstFetch::found(&repository, [first_listing; 2], at(60)).provenance, expected, "{name}");
    }
}

#[test]
fn an_existing_repository_sends_only_what_was_pushed_since_its_listing() {
    check([
        row("old refs", Existing).with(default_branch(-DAY), Nothing).with(branch(-1), Nothing).with(tag(-1), Nothing),
        row("dated in the second of the listing", Existing).with(default_branch(0), Nothing),
        row("dated after the listing", Existing).with(default_branch(1), Creation).with(tag(1), Creation),
        row("without a usable date", Existing).with(undated(default_branch(1)), Nothing),
        row("named by a push webhook", Existing)
            .with_push_webhook_for_branch()
            .with(default_branch(-1), Nothing)
            .with(branch(-1), Creation),
        row("any number of old refs", Existing).with_many(11, tag(-1), Nothing),
    ]);
}

#[test]
fn a_new_repository_sends_its_first_push() {
    check([
        row("the default branch, however old", New)
            .with(default_branch(-100 * DAY), Creation)
            .with(branch(1), Creation),
        row("the only branch, however old", New).with(branch(-100 * DAY), Creation).with(tag(-100 * DAY), Hold),
        row("two old branches without a default", New).with_many(2, branch(-100 * DAY), Hold),
        row("dated a day before the creation", New).with(default_branch(0), Creation).with(branch(-DAY), Creation),
        row("dated more than a day before it", New).with(default_branch(0), Creation).with(branch(-DAY - 1), Hold),
        row("a tag is dated like a branch", New).with(tag(-DAY), Creation).with(tag(-DAY - 1), Hold),
        row("without a usable date", New).with(undated(default_branch(0)), Creation).with(undated(tag(0)), Hold),
        row("on GitHub, dated at the creation", New).on_github().with(tag(0), Creation),
        row("on GitHub, dated before it", New).on_github().with(default_branch(-1), Creation).with(branch(-1), Hold),
        row("an existing repository that was empty", Existing).after_empty().with(default_branch(-DAY), Creation),
        row("an unclear repository that was empty", Unclear).after_empty().with(default_branch(-DAY), Creation),
    ]);
}

#[test]
fn a_fork_or_import_sends_only_what_it_added() {
    let base = ObjectId::from_bytes_or_panic(&[1; 20]);
    let in_parent = |in_parent, found| FetchedRef { in_parent, ..found };
    check([
        row("the same as in the parent, however new", Copy).with(in_parent(Same, default_branch(1)), Nothing),
        row("advanced, however old", Copy).with(in_parent(Behind(base), default_branch(-DAY)), UpdateFrom(base)),
        row("an added branch, however old", Copy).with(in_parent(Absent, branch(-100 * DAY)), Creation),
        row("an added tag", Copy).with(in_parent(Absent, tag(1)), Creation),
        row("an old tag that the parent lacks", Copy).with(in_parent(Absent, tag(0)), Hold),
        row("without a parent, dated at the creation", Copy).with(default_branch(0), Nothing),
        row("without a parent, dated after the creation", Copy).with(default_branch(1), Creation),
        row("an import that was still empty", Copy).after_empty().with(default_branch(-1), Nothing),
    ]);
}

#[test]
fn doubtful_refs_are_held() {
    check([
        row("a repository that may be new or transferred", Unclear).with(default_branch(1), Hold).with(tag(-DAY), Hold),
        row("its branch with a push webhook", Unclear)
            .with_push_webhook_for_branch()
            .with(default_branch(1), Hold)
            .with(branch(-DAY), Creation),
        row("such a branch that may be imported", Unclear)
            .with_push_webhook_for_branch()
            .with(default_branch(1), Hold)
            .with(branch(-DAY - 1), Hold),
        row("10 tags", New).with(default_branch(0), Creation).with_many(10, tag(1), Creation),
        row("11 tags, but not the default branch", New).with(default_branch(-1), Creation).with_many(11, tag(1), Hold),
        row("10 tags and old branches", New).with_many(5, tag(1), Creation).with_many(5, branch(-1), Creation),
        row("11 tags and old branches", New).with_many(6, tag(1), Hold).with_many(5, branch(-1), Hold),
        row("new branches do not count", New).with_many(11, branch(0), Creation),
        row("new branches are sent beside held tags", New).with_many(2, branch(0), Creation).with_many(
            11,
            tag(1),
            Hold,
        ),
        row("held refs do not count", New).with(tag(-DAY - 1), Hold).with_many(10, tag(1), Creation),
        row("11 new tags of an existing repository", Existing).with_many(11, tag(1), Hold),
    ]);
}

/// A first fetch of a repository that was created, or first listed, at 0.
struct Row {
    name: &'static str,
    fetch: FirstFetch,
    refs: Vec<FetchedRef<'static>>,
    expected: Vec<Verdict>,
}

fn row(name: &'static str, provenance: Provenance) -> Row {
    let fetch = FirstFetch { provenance, ..FirstFetch::existing(&repository(), at(0)) };
    Row { name, fetch, refs: Vec::new(), expected: Vec::new() }
}

impl Row {
    fn on_github(mut self) -> Self {
        self.fetch.may_be_import = true;
        self
    }

    fn after_empty(self) -> Self {
        Self { fetch: self.fetch.after_empty(), ..self }
    }

    fn with_push_webhook_for_branch(mut self) -> Self {
        self.fetch.pushed.push("refs/heads/topic".into());
        self
    }

    fn with(self, found: FetchedRef<'static>, expected: Verdict) -> Self {
        self.with_many(1, found, expected)
    }

    fn with_many(mut self, count: usize, found: FetchedRef<'static>, expected: Verdict) -> Self {
        for _ in 0..count {
            self.refs.push(FetchedRef { ..found });
            self.expected.push(expected);
        }
        self
    }
}

/// Reports every row that fails.
fn check(rows: impl IntoIterator<Item = Row>) {
    let mut failures = Vec::new();
    for Row { name, fetch, refs, expected } in rows {
        let verdicts = fetch.judge(&refs);
        if verdicts != expected {
            failures.push(format!("{name}: expected {expected:?}, got {verdicts:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn branch(date_s: i64) -> FetchedRef<'static> {
    let date = Some(at(date_s));
    FetchedRef { name: b"refs/heads/topic", date, is_default_branch: false, in_parent: InParent::Unknown }
}

fn default_branch(date_s: i64) -> FetchedRef<'static> {
    FetchedRef { name: b"refs/heads/main", is_default_branch: true, ..branch(date_s) }
}

fn tag(date_s: i64) -> FetchedRef<'static> {
    FetchedRef { name: b"refs/tags/v1", ..branch(date_s) }
}

fn undated(found: FetchedRef<'static>) -> FetchedRef<'static> {
    FetchedRef { date: None, ..found }
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

fn repository() -> ForgeRepository {
    ForgeRepository {
        id: 1,
        full_name: "acme/app".into(),
        clone_url: RemoteUrl::parse("https://forge.example.com/acme/app.git").unwrap(),
        web_url: "https://forge.example.com/acme/app".into(),
        ssh_url: None,
        public_clone_url: None,
        default_branch: Some("main".into()),
        created_at: None,
        activity_at: None,
        is_copy: false,
        may_be_import: false,
        parent: None,
        is_importing: false,
        is_private: true,
        has_code: true,
        is_archived: false,
        size_bytes: None,
    }
}
