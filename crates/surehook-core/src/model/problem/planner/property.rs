//! Drives the planner through random faults, repairs, dismissals and restarts, over all kinds.
//!
//! The checker sees only the faults and the messages, so it can judge other rules too.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;

use super::spacing::WAIT_MAX;
use super::tests::{Ledger, at, id};
use super::*;
use crate::model::alert::Alert;
use crate::model::problem::Member;
use crate::model::problem::page::PageMessage;
use crate::model::problem::scopes::Dependencies;

const SEEDS: Range<u64> = 0..100;
const CHECK_EVERY_S: i64 = 60;
const CHECKS: i64 = 300;
/// The longest spacing, the minute in which a resolved page still explains, and one check.
const NAMED_WITHIN_S: i64 = WAIT_MAX.as_secs() + 60 + CHECK_EVERY_S;
/// For one kind, cause and scope. An hour has room for two series, each with six separate faults and a spaced page.
const PAGES_PER_HOUR_MAX: usize = 14;
/// Each with its host and volume.
const SUBJECTS: [(&str, &str); 3] = [("one", "near"), ("two", "near"), ("three", "far")];
const MEMBERS: [&str; 4] = ["api", "web", "docs", "billing"];
const CAUSES: [Cause; 4] = [Cause::Http(413), Cause::Http(401), Cause::Http(502), Cause::Timeout];

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
}

/// A kind, the name of a subject, and the name of a member.
type FaultKey = (Kind, &'static str, &'static str);

#[derive(Clone, Copy, Debug)]
struct Fault {
    cause: Cause,
    /// When it began, changed its cause, or returned after the member had worked.
    since_s: i64,
    worked_s: Option<i64>,
}

#[derive(Default)]
struct Faults(BTreeMap<FaultKey, Fault>);

impl Faults {
    /// Makes one random change. Returns whether it can justify a page.
    fn change(&mut self, random: &mut Random, kinds: &[Kind], second: i64) -> bool {
        let key = (random.pick(kinds), random.pick(&SUBJECTS).0, random.pick(&MEMBERS));
        let cause = random.pick(&CAUSES);
        match (random.below(8), self.0.get(&key).copied()) {
            (0..=2, None) => self.0.insert(key, Fault { cause, since_s: second, worked_s: None }),
            (0..=1, Some(old)) => self.0.insert(key, Fault { cause, since_s: second, ..old }),
            (2, Some(old)) => self.0.insert(key, Fault { since_s: second, worked_s: Some(second - 1), ..old }),
            // A dismissal ends all faults of a problem.
            (3, _) => {
                self.0.retain(|(kind, subject, _), _| (*kind, *subject) != (key.0, key.1));
                return false;
            }
            _ => {
                self.0.remove(&key);
                return false;
            }
        };
        true
    }

    fn problems(&self) -> Vec<OpenProblem> {
        let mut problems: BTreeMap<(Kind, &str), Problem> = BTreeMap::new();
        for (&(kind, subject, name), fault) in &self.0 {
            let problem =
                problems.entry((kind, subject)).or_insert_with(|| Problem::new(kind, id(subject), subject, ""));
            problem.members.push(Member {
                cause: fault.cause,
                failed_at: Some(at(fault.since_s)),
                worked_at: fault.worked_s.map(at),
                ..Member::new(id(name), name)
            });
        }
        problems.into_values().map(|problem| OpenProblem::unstored(problem, at(0))).collect()
    }
}

trait Rules: Default {
    fn check(&mut self, problems: &[OpenProblem], second: i64) -> Vec<PageMessage>;
    fn restart(&mut self) {}
}

impl Rules for Ledger {
    fn check(&mut self, problems: &[OpenProblem], second: i64) -> Vec<PageMessage> {
        for (name, place) in SUBJECTS {
            let dependencies = Dependencies { storage_id: Some(id(place)), watch_id: None, host: Some(place.into()) };
            self.scopes.0.insert(id(name), dependencies);
        }
        Ledger::check(self, problems, second)
    }

    /// Only what is stored survives.
    fn restart(&mut self) {
        for page in &mut self.pages {
            page.named = serde_json::from_str(&serde_json::to_string(&page.named).unwrap()).unwrap();
        }
    }
}

/// The rule of release 0.4.0: a page only when the alert of a kind and subject opens.
#[derive(Default)]
struct OnePagePerAlert {
    open: BTreeMap<(Kind, String), PageMessage>,
    pages: i32,
}

impl Rules for OnePagePerAlert {
    fn check(&mut self, problems: &[OpenProblem], second: i64) -> Vec<PageMessage> {
        let mut ended = std::mem::take(&mut self.open);
        let mut messages = Vec::new();
        for OpenProblem { problem, alert_id, .. } in problems {
            let key = (problem.kind, problem.subject.clone());
            let page = ended.remove(&key).unwrap_or_else(|| {
                self.pages += 1;
                let Problem { subject, name, details, .. } = problem.clone();
                let kind = problem.kind.name().to_owned();
                let alert = Alert {
                    alert_id: *alert_id,
                    kind,
                    subject,
                    name,
                    details,
                    opened_at: at(second),
                    resolved_at: None,
                };
                let members = problem.members.iter().map(|member| member.name.clone()).collect();
                let page =
                    PageMessage { cause: problem.members[0].cause, members, ..PageMessage::new(alert, self.pages) };
                messages.push(page.clone());
                page
            });
            self.open.insert(key, page);
        }
        for mut page in ended.into_values() {
            page.alert.resolved_at = Some(at(second));
            messages.push(page);
        }
        messages
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Violation {
    SilentMember(FaultKey),
    PageWithoutTrouble(String),
    TooManyPages(String),
    OutOfOrder(String),
    NeverResolved(String),
}

/// What a receiver has seen.
#[derive(Default)]
struct Checker {
    open: BTreeMap<String, PageMessage>,
    keys: HashSet<String>,
    triggers: Vec<PageMessage>,
    /// Since when each fault has been neither named nor explained.
    silent_since_s: BTreeMap<FaultKey, i64>,
}

fn place_of(subject: &str) -> &'static str {
    SUBJECTS.iter().find(|(name, _)| *name == subject).unwrap().1
}

impl Checker {
    fn receive(&mut self, message: PageMessage, faults: &Faults) -> Result<(), Violation> {
        let key = message.dedup_key.clone();
        if message.alert.resolved_at.is_some() {
            return self.open.remove(&key).map(drop).ok_or(Violation::OutOfOrder(key));
        }
        if !self.keys.insert(key.clone()) {
            return Err(Violation::OutOfOrder(key));
        }
        let Alert { kind, name, opened_at, .. } = &message.alert;
        let is_in_trouble = |member: &String| {
            faults
                .0
                .keys()
                .any(|fault| fault.0.name() == kind && place_of(fault.1) == place_of(name) && fault.2 == member)
        };
        if message.members.is_empty() || !message.members.iter().all(is_in_trouble) {
            return Err(Violation::PageWithoutTrouble(key));
        }
        let is_similar = |other: &&PageMessage| {
            other.alert.kind == *kind
                && place_of(&other.alert.name) == place_of(name)
                && other.cause.class() == message.cause.class()
                && opened_at.duration_since(other.alert.opened_at) < WAIT_MAX
        };
        if self.triggers.iter().filter(is_similar).count() >= PAGES_PER_HOUR_MAX {
            return Err(Violation::TooManyPages(key));
        }
        self.triggers.push(message.clone());
        self.open.insert(key, message);
        Ok(())
    }

    fn check_silence(&mut self, faults: &Faults, second: i64) -> Result<(), Violation> {
        let mut silent_since_s = BTreeMap::new();
        for (&key, fault) in &faults.0 {
            if self.is_named(key, fault) || is_explained(key, faults) {
                continue;
            }
            let since_s = self.silent_since_s.get(&key).copied().unwrap_or(second).max(fault.since_s);
            if second - since_s > NAMED_WITHIN_S {
                return Err(Violation::SilentMember(key));
            }
            silent_since_s.insert(key, since_s);
        }
        self.silent_since_s = silent_since_s;
        Ok(())
    }

    fn is_named(&self, (kind, subject, member): FaultKey, fault: &Fault) -> bool {
        self.open.values().any(|page| {
            are_related(Kind::parse(&page.alert.kind).unwrap(), kind)
                && place_of(&page.alert.name) == place_of(subject)
                && page.members.iter().any(|name| name == member)
                && page.cause.class() == fault.cause.class()
                && fault.worked_s.map(at) <= Some(page.alert.opened_at)
        })
    }
}

/// The same kind, or two stages of a failing delivery.
fn are_related(one: Kind, other: Kind) -> bool {
    let stages = [Kind::CircuitOpen, Kind::DeadLetters, Kind::EndpointFailing, Kind::OldestPending];
    one == other || (stages.contains(&one) && stages.contains(&other))
}

/// Whether the same member has a fault that causes this one. That fault must be named or explained itself.
fn is_explained((kind, _, member): FaultKey, faults: &Faults) -> bool {
    faults
        .0
        .keys()
        .any(|other| other.2 == member && kind.explained_by().contains(&other.0) && !are_related(kind, other.0))
}

/// Each seed plays one kind, a kind that explains it, and any other kind.
fn kinds_of(seed: u64, random: &mut Random) -> Vec<Kind> {
    let all = Vec::from_iter(Kind::ALL.iter().copied().filter(|kind| kind.severity().is_some()));
    let kind = all[seed as usize % all.len()];
    let mut kinds = vec![kind, random.pick(&all)];
    if !kind.explained_by().is_empty() {
        kinds.push(random.pick(kind.explained_by()));
    }
    kinds
}

/// Returns the kinds that were sent.
fn play<R: Rules>(seed: u64) -> Result<BTreeSet<String>, Violation> {
    let mut random = Random(seed);
    let kinds = kinds_of(seed, &mut random);
    let mut rules = R::default();
    let mut faults = Faults::default();
    let mut checker = Checker::default();
    // A storm, a busy day or a quiet one. The changes then stop, so that a silent member outlasts the limit.
    let changes_per_hour = random.pick(&[480, 60, 8]);
    let mut changes = 0;
    for check in 1..=CHECKS {
        let second = check * CHECK_EVERY_S;
        for _ in 0..8 {
            if check < CHECKS * 2 / 3 && random.below(480) < changes_per_hour {
                changes += usize::from(faults.change(&mut random, &kinds, second));
            }
        }
        if check == CHECKS {
            faults.0.clear();
        }
        if random.below(20) == 0 {
            rules.restart();
        }
        for message in rules.check(&faults.problems(), second) {
            checker.receive(message, &faults)?;
        }
        checker.check_silence(&faults, second)?;
        if checker.triggers.len() > changes {
            return Err(Violation::TooManyPages(format!("more than the {changes} faults")));
        }
    }
    match checker.open.into_keys().next() {
        Some(key) => Err(Violation::NeverResolved(key)),
        None => Ok(checker.triggers.into_iter().map(|message| message.alert.kind).collect()),
    }
}

#[test]
fn every_member_in_trouble_is_named_by_few_pages_that_each_resolve_once() {
    let mut sent = BTreeSet::new();
    for seed in SEEDS {
        sent.extend(play::<Ledger>(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}")));
    }
    assert_eq!(sent, crate::model::alert::kind_names().map(str::to_owned).collect());
}

#[test]
fn one_page_for_each_alert_leaves_members_silent() {
    let is_silent = |seed: &u64| matches!(play::<OnePagePerAlert>(*seed), Err(Violation::SilentMember(_)));
    let silent = (0..40).filter(is_silent).count();
    assert!(silent >= 20, "{silent} of 40 seeds");
}
