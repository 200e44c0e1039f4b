//! Each case is a script. A value is one character: `0` for no ref, a lowercase letter for a commit of a linear
//! history, its uppercase letter for an annotated tag of it, and `x` for a commit that the mirror has only while a fetch lists it.
//!
//! | Word | Meaning |
//! |---|---|
//! | `ab` | A `push` from `a` to `b` arrives |
//! | `+a`, `+?`, `-` | A `create` arrives, with or without its commit, or a `delete` |
//! | `ab!` | The report arrives while the next fetch runs |
//! | `=b` | A poll fetches `b` |
//! | `...` | The wait passes, and a poll fetches the same values |
//! | `_` | The wait passes without a poll |
//! | `t:WORD` | The same for a tag |
//!
//! The events are written like pushes, with `~` if they are reconstructed, and `*` if they have two reports.

use super::*;

const BRANCH: &[u8] = b"refs/heads/main";
const TAG: &[u8] = b"refs/tags/v1";
/// The prefixes of their words.
const BOTH_REFS: &[&str] = &["", "t:"];
const WAIT: SignedDuration = SignedDuration::from_secs(100);
const SECOND: SignedDuration = SignedDuration::from_secs(1);

struct Alphabet {
    has_x: bool,
}

impl MirrorObjects for Alphabet {
    fn contains(&self, value: ObjectId) -> bool {
        self.has_x || value != id(b'x')
    }

    fn peel(&self, value: ObjectId) -> ObjectId {
        id(value.as_slice()[0].to_ascii_lowercase())
    }

    fn is_ancestor(&self, ancestor: ObjectId, descendant: ObjectId) -> bool {
        ancestor <= descendant
    }
}

fn id(letter: u8) -> ObjectId {
    ObjectId::from_bytes_or_panic(&[if letter == b'0' { 0 } else { letter }; 20])
}

fn letter(value: ObjectId) -> char {
    if value.is_null() { '0' } else { value.as_slice()[0].into() }
}

fn set(values: &mut ValuesByRef, name: &[u8], value: ObjectId) {
    values.insert(name.to_vec(), value);
    values.retain(|_, value| !value.is_null());
}

/// Does what the poll, the capture and the store do with a plan. Both refs start at `a`.
#[derive(Default)]
struct Script {
    mirrored: ValuesByRef,
    listed: ValuesByRef,
    evidence: BTreeMap<Vec<u8>, RefEvidence>,
    now: Timestamp,
    needs_pairs: bool,
    events: Vec<String>,
}

impl Script {
    fn run(words: &str, needs_pairs: bool) -> String {
        let start = ValuesByRef::from([(BRANCH.to_vec(), id(b'a')), (TAG.to_vec(), id(b'a'))]);
        let mut script = Self { mirrored: start.clone(), listed: start, needs_pairs, ..Self::default() };
        for word in words.split(' ') {
            script.now += SECOND;
            let (name, word) = word.strip_prefix("t:").map_or((BRANCH, word), |word| (TAG, word));
            match word.as_bytes() {
                b"..." => script.now += WAIT,
                b"_" => {
                    script.now += WAIT;
                    continue;
                }
                [b'=', value] => set(&mut script.listed, name, id(*value)),
                report => {
                    script.receive(name, report);
                    continue;
                }
            }
            script.poll();
        }
        script.events.join(" ")
    }

    fn receive(&mut self, name: &[u8], word: &[u8]) {
        let (kind, before, after) = match word {
            [b'-', ..] => (ReportKind::Delete, None, Some(b'0')),
            [b'+', b'?', ..] => (ReportKind::Create, Some(b'0'), None),
            [b'+', after, ..] => (ReportKind::Create, Some(b'0'), Some(*after)),
            _ => (ReportKind::Push, Some(word[0]), Some(word[1])),
        };
        self.evidence.entry(name.to_vec()).or_default().reports.push(RefReport {
            report_id: self.now.as_second(),
            kind,
            before: before.map(id),
            after: after.map(id),
            received_at: if word.ends_with(b"!") { self.now + SECOND * 2 } else { self.now },
            commits: Vec::new(),
        });
    }

    fn poll(&mut self) {
        let needed_kinds = |shape: UpdateShape<'_>| {
            if self.needs_pairs && shape.is_creation { vec![ReportKind::Create, ReportKind::Push] } else { Vec::new() }
        };
        let audit = ReportAudit {
            mirrored: &self.mirrored,
            listed: &self.listed,
            evidence: &self.evidence,
            objects: &Alphabet { has_x: self.listed.values().any(|value| *value == id(b'x')) },
            needed_kinds: &needed_kinds,
            null: id(b'0'),
            listed_at: self.now,
            wait: WAIT,
        };
        let plan = audit.plan();
        for evidence in self.evidence.values_mut() {
            let is_late = |report: &mut RefReport| plan.late.iter().any(|(late, _)| *late == report.report_id);
            for report in evidence.reports.extract_if(.., is_late) {
                evidence.captured.last_mut().unwrap().kinds.push(report.kind);
            }
            evidence.reports.retain(|report| !plan.discarded.contains(&report.report_id));
        }
        for step in &plan.steps {
            self.capture(step);
        }
        for name in [BRANCH, TAG] {
            let before = self.mirrored.get(name).copied().unwrap_or(id(b'0'));
            let after = plan.deferred.get(name).or(self.listed.get(name)).copied().unwrap_or(id(b'0'));
            if before != after {
                let ref_name = name.to_vec();
                self.capture(&ReplayStep { ref_name, before, after, report_ids: Vec::new(), is_verified: false });
            }
        }
        for (name, value) in plan.awaited {
            let awaited = value.map(|value| AwaitedValue { value, found_at: self.now, awaited_since: self.now });
            self.evidence.entry(name).or_default().awaited = awaited;
        }
        let has_reports = self.evidence.values().any(|evidence| !evidence.reports.is_empty());
        let is_unfinished = has_reports || self.mirrored != self.listed;
        assert!(!is_unfinished || plan.due_at.is_some(), "no poll is scheduled after {:?}", self.events);
    }

    fn capture(&mut self, step: &ReplayStep) {
        let ReplayStep { before, after, is_verified, .. } = *step;
        assert_eq!(self.mirrored.get(&step.ref_name).copied().unwrap_or(id(b'0')), before);
        assert_ne!(before, after);
        set(&mut self.mirrored, &step.ref_name, after);
        let evidence = self.evidence.entry(step.ref_name.clone()).or_default();
        let used = evidence.reports.extract_if(.., |report| step.report_ids.contains(&report.report_id));
        let kinds = used.map(|report| report.kind).collect();
        evidence.captured.push(CapturedUpdate { event_id: Uuid::nil(), before, after, is_gap: !is_verified, kinds });
        evidence.awaited.take_if(|awaited| awaited.value == after || !is_verified);
        let prefix = if step.ref_name == TAG { "t:" } else { "" };
        let suffix = match step.report_ids.len() {
            _ if !is_verified => "~",
            2 => "*",
            _ => "",
        };
        self.events.push(format!("{prefix}{}{}{suffix}", letter(before), letter(after)));
    }
}

fn assert_cases(needs_pairs: bool, cases: &[(&str, &str, &str)]) {
    let mut failures = Vec::new();
    for (case, script, expected) in cases {
        let events = Script::run(script, needs_pairs);
        if events != *expected {
            failures.push(format!("{case}: {events:?} instead of {expected:?}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn each_report_on_the_way_is_one_event() {
    let cases = [
        ("quick pushes", "ab bc cd =d", "ab bc cd"),
        ("the fetch is ahead", "ab =d", "ab"),
        ("the fetch stays ahead", "ab =c bc =d cd =e", "ab bc cd"),
        ("a report is ahead", "ab bc! =b", "ab"),
        ("a report during the fetch", "ab bc! =c", "ab bc"),
        ("a tag's report is ahead", "t:0b t:0c! t:=b t:=c", "t:ab t:bc"),
        ("reordered", "cd ab bc =d", "ab bc cd"),
        ("a reordered deletion", "- ab =0", "ab b0"),
        ("there and back", "ab =a ba =a", "ab ba"),
        ("the way back is reported late", "ab =a ... ba =a", "ab ba"),
        ("a tag is pushed again, twice", "t:a0 t:- t:0a t:+a =a t:a0 t:0a =a", "t:a0* t:0a* t:a0 t:0a"),
        ("a moved tag", "t:0b t:+b t:0c t:+c t:=c", "t:ab* t:bc*"),
        ("a tag is named by its commit", "t:0b t:=B t:b0 t:=0", "t:aB t:B0"),
        ("refs keep their order", "t:0b ab t:0c =b t:=c", "t:ab ab t:bc"),
    ];
    assert_cases(false, &cases);
}

#[test]
fn only_a_gap_is_reconstructed_and_only_after_the_wait() {
    let cases = [
        ("waiting", "=b =b", ""),
        ("in time", "=b ab =b ...", "ab"),
        ("lost", "=b ...", "ab~"),
        ("the first is lost", "bc =c ...", "ab~ bc"),
        ("the last is lost", "ab =c ...", "ab bc~"),
        ("every other is lost", "de bc =f ...", "ab~ bc cd~ de ef~"),
        ("a lost deletion", "0b =b ...", "a0~ 0b"),
        ("a lost push before a deletion", "=b - =0 ...", "ab~ b0"),
        ("a ref that keeps changing", "=b =c =d ...", "ab~"),
        ("a slow push of two refs", "=b _ t:=b =b ab t:ab =b", "ab t:ab"),
        ("a slow push is lost", "=b _ t:=b ...", "ab~ t:ab~"),
        ("another ref changes much later", "=b _ _ _ _ _ t:=b", "ab~"),
        ("a ref is missing for a moment", "=0 =a ...", ""),
        ("an overwritten commit", "ax xc =c ...", "ac~"),
    ];
    assert_cases(false, &cases);
}

#[test]
fn a_late_repeated_or_false_report_sends_nothing() {
    let cases = [
        ("late", "=c ... ab bc =c ...", "ac~"),
        ("late, before a push", "=c ... ab cd =d", "ac~ cd"),
        ("a late circle", "=d ... =a ... ab bc cd da =a ...", "ad~ da~"),
        ("late moves of a tag", "t:=c ... t:0b t:0c =a ...", "t:ac~"),
        ("late second reports", "t:a0 t:0a =a t:- t:+a =a ...", "t:a0 t:0a"),
        ("the same update after a loss", "t:=b ... t:b0 t:0b =a", "t:ab~ t:b0 t:0b"),
        ("repeated", "ab ab =b ab =b ...", "ab"),
        ("a repeated circle", "ab ab ba ba =a ...", "ab ba"),
        ("a replayed deletion", "- 0b =b - =c ...", "a0 0b bc~"),
        ("a value that the ref does not have", "ab =a ... ... ... ... ... ... ... ... ba =a ...", ""),
        ("a commit that the mirror lacks", "ax xa =a ...", ""),
    ];
    assert_cases(false, &cases);
}

#[test]
fn a_report_that_precedes_its_ref_is_kept() {
    let cases = [
        ("a known commit", "ab =a ... ... =b", "ab"),
        ("a new commit", "ax =a ... ... =x", "ax"),
        ("a new branch", "- =0 +x 0x =0 ... ... =x", "a0 0x*"),
        ("a moved tag", "t:0x t:+x =a ... ... t:=x", "t:ax*"),
        ("the refs follow one by one", "ab bc =a ... =b ... =c", "ab bc"),
        ("after a gap", "=b ... bc cx =c ... ... =x", "ab~ bc cx"),
        ("another ref goes on", "ax =a t:0b t:=b", "t:ab"),
        ("too early", "ax =a ... ... ... ... ... ... ... ... =x ...", "ax~"),
    ];
    assert_cases(false, &cases);
}

#[test]
fn an_update_waits_for_its_other_report() {
    let cases = [
        ("waiting", "- +b =b", "a0"),
        ("complete", "- +b =b 0b =b", "a0 0b*"),
        ("without a commit", "- 0b bc +? =c", "a0 0b* bc"),
        ("it never arrives", "- +b =b ...", "a0 0b"),
        ("other refs stay behind it", "t:0b t:=b ab =b t:+b =b", "t:ab* ab"),
    ];
    assert_cases(true, &cases);
}

/// The script itself asserts that the events connect, and that unfinished work is scheduled.
#[test]
fn any_reports_leave_a_ref_at_its_fetched_value() {
    let words = ["ab", "ba", "bc", "0b", "-", "+c", "=b", "=0", "..."];
    let length = 4;
    for number in 0..words.len().pow(length) {
        let chosen = Vec::from_iter((0..length).map(|at| words[number / words.len().pow(at) % words.len()]));
        let script = format!("{} =c ... ... ...", chosen.join(" "));
        let events = Script::run(&script, true);
        assert!(events.trim_end_matches(['~', '*']).ends_with('c'), "{script}: {events}");
    }
}

/// Writes the script of a seeded history, and returns it with the values that the ref had.
/// `fates` says what can happen to a report: it is `s`ent, `q`ueued in order, queued `t`wice, `d`elayed or `l`ost.
fn history(seed: u64, prefix: &str, fates: &[u8]) -> (String, String) {
    let mut state = seed;
    let mut below = |sides: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(state >> 33).unwrap() % sides
    };
    let mut values = vec!['a'];
    let mut words = Vec::new();
    let mut late: Vec<String> = Vec::new();
    for fresh in 'b'..='g' {
        let before = values[values.len() - 1];
        let chosen = ['0', values[below(values.len())], fresh, fresh][below(4)];
        let after = if chosen == before { fresh } else { chosen };
        values.push(after);
        let report = match (prefix, after) {
            ("", '0') => "-".to_owned(),
            ("", _) | (_, '0') => format!("{prefix}{before}{after}"),
            _ => format!("{prefix}0{after}"),
        };
        match fates[below(fates.len())] {
            b's' => words.push(report),
            b'q' => late.insert(0, report),
            b't' => late = [vec![report; 2], late].concat(),
            b'd' => late.insert(below(late.len() + 1), report),
            _ => {}
        }
        while below(2) == 0 {
            words.extend(late.pop());
        }
        if below(2) == 0 {
            words.push(format!("{prefix}={after}"));
            if fates.contains(&b'l') && below(2) == 0 {
                words.push("...".into());
            }
        }
    }
    let poll = format!("{prefix}={}", values[values.len() - 1]);
    words.extend(late.into_iter().rev().flat_map(|report| [report, poll.clone()]));
    (format!("{} {poll} ... ... ...", words.join(" ")), values[1..].iter().collect())
}

/// Checks the values that are sent against those of many histories of each of these refs.
fn assert_histories(prefixes: &[&str], fates: &[u8], is_right: impl Fn(&str, &str) -> bool) {
    let mut failures = Vec::new();
    for (seed, prefix) in (0..1000).flat_map(|seed| prefixes.iter().map(move |prefix| (seed, prefix))) {
        let (script, values) = history(seed, prefix, fates);
        let events = Script::run(&script, false);
        let sent = String::from_iter(events.split(' ').filter_map(|event| event.chars().nth(prefix.len() + 1)));
        if !is_right(&sent, &values) {
            failures.push(format!("{values}: {script} sent {events}"));
        }
    }
    failures.sort_by_key(String::len);
    assert!(failures.is_empty(), "{} failures: {:#?}", failures.len(), &failures[..failures.len().min(12)]);
}

#[test]
fn reports_that_lag_behind_the_fetches_give_the_exact_history() {
    assert_histories(BOTH_REFS, b"q", |sent, values| sent == values);
}

#[test]
fn reports_from_two_webhooks_give_the_exact_history() {
    assert_histories(BOTH_REFS, b"t", |sent, values| sent == values);
    let moves = "t:0b t:0b t:+b t:+b t:0c t:0c t:+c t:+c t:0d t:=d t:0d t:+d t:+d t:=d ...";
    let cases = [
        ("quick moves of a tag", moves, "t:ab* t:bc* t:cd*"),
        ("a tag is named by its commit", "t:0b t:+b t:=B t:+b t:=B t:0c t:+c t:=c ...", "t:aB* t:Bc*"),
        ("a tag loses its annotation", "t:0B t:+B t:=B t:0b t:+b t:=b", "t:aB* t:Bb*"),
    ];
    assert_cases(true, &cases);
}

#[test]
fn lost_and_delayed_reports_never_repeat_an_update() {
    assert_histories(BOTH_REFS, b"sssdll", |sent, values| {
        let is_repeated = |value: char| sent.matches(value).count() > values.matches(value).count();
        !sent.chars().any(is_repeated) && values.ends_with(sent.chars().last().unwrap_or('a'))
    });
}

#[test]
fn a_ref_that_never_returns_to_a_value_keeps_its_order() {
    let keeps_order = |sent: &str, values: &str| {
        let returns = values.contains('a') || BTreeSet::from_iter(values.chars()).len() < values.len();
        returns || sent.chars().map(|value| values.find(value)).is_sorted()
    };
    assert_histories(BOTH_REFS, b"ssl", keeps_order);
    // Gitea's report of a moved tag or a deleted branch lacks the old value, so a late one has no known place.
    for fates in [b"sssdll".as_slice(), b"qql"] {
        assert_histories(&[""], fates, |sent, values| values.contains('0') || keeps_order(sent, values));
    }
}
