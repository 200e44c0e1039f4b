//! Records the verdict for each combination of statuses in `verdicts.txt`, so that a changed rule shows all its effects.

use std::borrow::Cow;
use std::fmt::Write as _;

use super::timeline::{Timeline, at, row};
use crate::model::builds::actions::ActionsOutlook;
use crate::model::builds::keys::UpdateKeys;
use crate::model::builds::status::StatusState::{self, Failure, Pending, Success};
use crate::model::builds::status::{StartFailure, Trigger};
use crate::model::builds::{ExpectationState, Queue, RequestedFacts, StoredBuild, UpdateClass, UsualFacts, show, step};
use crate::model::pushes::result::{ProgressResult, PushResult};

const SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/model/builds/tests/verdicts.txt");
const LEGEND: &str = "\
The verdict on one update at an endpoint with --expect-status '*' --expect-within 5m --expect-result-within 1h --send never.
The CI has built the last 20 updates of that kind. A row covers all kinds of ref, except those
in the indented rows below it.

CI        ci/test if it is recognized, and otherwise tests
server    a second, recognized CI server: buildkite/app
unknown   a second CI server that is not recognized: deploy
bot       security/snyk
preview   Vercel
gate      a status that waits for a person: UI Review
broken    a workflow run that executed nothing
review    a workflow run that a review has started
title     a workflow that checks the title, and that an edit of the description starts alone
skipped   a second CI server whose only job was skipped
no run    a job that Gitea reports as skipped, because a filter has excluded its workflow
page      what is still paged after two hours
list      the result in lists at that time
--wait    the exit code of a status --wait that starts with the push, and when it exits;
          after \"then\", that of one that starts after two hours, if it differs
";

const REFS: [&str; 5] = ["main", "tag", "branch", "branch of a pull request", "pull request"];
const STATES: [(&str, StatusState); 3] = [("passed", Success), ("failed", Failure), ("pending", Pending)];
const OTHERS: [(&str, &str); 7] = [
    ("server", "buildkite/app"),
    ("unknown", "deploy"),
    ("bot", "security/snyk"),
    ("preview", "Vercel"),
    ("gate", "UI Review"),
    ("review", "Assistant"),
    ("title", "Title"),
];
/// The times of the deadline check in seconds, with their names.
const CHECKS: [(i64, &str); 4] = [(20, ""), (310, " at 5 min"), (3600, " at 1 h"), (7200, " at 2 h")];
/// After the page for either deadline.
const LATE_S: i64 = 6000;

#[derive(Clone, Copy)]
struct Setting {
    is_usual: bool,
    ci: &'static str,
    actions: ActionsOutlook,
    has_conflict: bool,
}

/// A status at 10 s, or at [`LATE_S`].
#[derive(Clone, Copy)]
struct Status {
    name: &'static str,
    context: &'static str,
    word: &'static str,
    state: StatusState,
    seconds: i64,
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a developer asks for the file to be written")]
fn the_snapshot_has_the_current_verdicts() {
    let mut current = LEGEND.to_owned();
    for (title, is_usual, ci) in [
        ("usual, with a recognized CI", true, "ci/test"),
        ("usual, with a CI that is not recognized", true, "tests"),
        ("all", false, "ci/test"),
    ] {
        writeln!(current, "\n==== --expect-builds {title}\n").unwrap();
        current += &line("statuses", ["page", "list", "--wait", "rule"].map(String::from));
        for statuses in combinations(ci) {
            current +=
                &lines(Setting { is_usual, ci, actions: ActionsOutlook::OtherCi, has_conflict: false }, &statuses);
        }
    }
    current += &rows_of_actions();

    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(SNAPSHOT, &current).unwrap();
    }
    let stored = std::fs::read_to_string(SNAPSHOT).unwrap();
    let difference = stored.lines().zip(current.lines()).find(|(stored, current)| stored != current);
    assert!(
        stored == current,
        "{difference:#?}\nrun: UPDATE_DOCS=1 cargo test -p surehook-core builds::tests::verdicts"
    );
}

/// What the triggers and a conflict change.
fn rows_of_actions() -> String {
    let mut text = String::new();
    for (title, actions, has_conflict) in [
        ("only Actions, whose path filters exclude the update", ActionsOutlook::Filtered, false),
        ("only Actions, of which no trigger matches for another reason", ActionsOutlook::Untriggered, false),
        ("only Actions, and a conflict of the pull request", ActionsOutlook::Unknown, true),
        ("another CI, and a conflict of the pull request", ActionsOutlook::OtherCi, true),
    ] {
        writeln!(text, "\n==== --expect-builds usual, with {title}\n").unwrap();
        let is_telling =
            |statuses: &Vec<Status>| statuses.len() < 2 && statuses.iter().all(|one| ["CI", "bot"].contains(&one.name));
        for statuses in combinations("ci/test").into_iter().filter(is_telling) {
            text += &lines(Setting { is_usual: true, ci: "ci/test", actions, has_conflict }, &statuses);
        }
    }
    text
}

fn combinations(ci: &'static str) -> Vec<Vec<Status>> {
    let in_each_state = |name, context| STATES.map(|(word, state)| Status { name, context, word, state, seconds: 10 });
    let mut others = Vec::from_iter(OTHERS.into_iter().flat_map(|(name, context)| in_each_state(name, context)));
    others.push(Status { name: "broken", context: "Lint", word: "failed", state: Failure, seconds: 10 });

    let mut combinations = Vec::new();
    for of_ci in in_each_state("CI", ci).map(Some).into_iter().chain([None]) {
        combinations.push(Vec::from_iter(of_ci));
        combinations.extend(others.iter().map(|other| of_ci.into_iter().chain([*other]).collect()));
    }

    let [passed, failed, pending] = in_each_state("CI", ci);
    for (name, context) in [("skipped", "buildkite/app"), ("no run", "Tests / unit (push)")] {
        let status = Status { name, context, word: "", state: Success, seconds: 10 };
        combinations.extend([vec![status], vec![passed, status]]);
    }

    let late = |status| Status { seconds: LATE_S, ..status };
    for before in [Some(pending), None] {
        let results = others.iter().copied().filter(|other| other.state != Pending);
        for status in [passed, failed].into_iter().chain(results) {
            combinations.push(before.into_iter().chain([late(status)]).collect());
        }
    }
    combinations
}

/// One row, and one more for each other verdict that some kinds of ref get.
fn lines(setting: Setting, statuses: &[Status]) -> String {
    let mut verdicts: Vec<([String; 4], Vec<&str>)> = Vec::new();
    for kind in REFS {
        let verdict = verdict(update(kind, setting), setting, statuses);
        match verdicts.iter_mut().find(|(known, _)| *known == verdict) {
            Some((_, kinds)) => kinds.push(kind),
            None => verdicts.push((verdict, vec![kind])),
        }
    }

    let describe = |status: &Status| {
        let time = if status.seconds == LATE_S { "later " } else { "" };
        format!("{time}{} {}", status.name, status.word).trim_end().to_owned()
    };
    let subject = Vec::from_iter(statuses.iter().map(describe)).join(", ");
    let mut text = line(if subject.is_empty() { "none" } else { &subject }, verdicts.remove(0).0);
    for (verdict, kinds) in verdicts {
        text += &line(&format!("  {}", kinds.join(", ")), verdict);
    }
    text
}

fn line(subject: &str, [page, list, wait, rule]: [String; 4]) -> String {
    format!("{subject:<49} {page:<10}{list:<13}{wait:<20}{rule}\n")
}

/// An update of this kind of ref, whose CI has built the earlier ones.
fn update(kind: &str, Setting { is_usual, ci, .. }: Setting) -> Timeline {
    let mut timeline = row("").with_own_webhook().result_within(3600);
    match kind {
        "main" => timeline.update.class = UpdateClass::DefaultBranch("main".into()),
        "tag" => timeline = timeline.tag(),
        "pull request" => timeline = timeline.pull_request(false),
        _ => timeline.update.class = UpdateClass::OrdinaryBranch,
    }
    if kind == "branch of a pull request" {
        timeline = timeline.in_pull_request(0, Some("main"));
    }

    let class = timeline.update.class.clone();
    if is_usual {
        timeline = timeline.with_precedents(std::slice::from_ref(&class));
    }
    let earlier = row("").with_precedents(&[]).status(10, "a", ci, Success);
    let recorded = earlier.labeled().recorded_update(&earlier.update.target, &UpdateKeys::unknown(class.clone()));
    for number in 0..20 {
        let mut recorded = recorded.clone().unwrap();
        recorded.commit = number.to_string();
        recorded.pushed_at = at(number - 100);
        timeline.usual.record.add(&class, [recorded]);
    }
    timeline
}

/// Runs the deadline check at each of the [`CHECKS`].
fn verdict(mut timeline: Timeline, setting: Setting, statuses: &[Status]) -> [String; 4] {
    let push = timeline.update.target.clone();
    let class = timeline.update.class.clone();
    let usual = UsualFacts {
        learned: Cow::Owned(timeline.usual.clone()),
        keys: UpdateKeys::unknown(timeline.update.class.clone()).into(),
        actions: setting.actions,
        is_survey_pending: false,
        is_partly_unreadable: false,
    };
    let queue = Queue::default();
    let requested = RequestedFacts { queue: Some(&queue), usual: Some(usual), rescue: None };

    let mut expectation = StoredBuild::new(&push, at(0)).expectation;
    let mut ending = None;
    let mut statuses = statuses.iter().peekable();
    let mut exit = None;
    let mut shown_last = None;
    for (seconds, time) in CHECKS {
        while let Some(status) = statuses.next_if(|status| status.seconds <= seconds) {
            timeline = report(timeline, *status);
        }
        let labeled = timeline.labeled();
        let has_conflict = setting.has_conflict && push.is_pull_request();
        let build = StoredBuild { expectation, has_conflict, ..StoredBuild::new(&push, at(seconds)) };
        let decision = step(&labeled, build, &requested).unwrap();
        if decision.next != expectation {
            expectation = decision.next;
            ending = decision.coverage.ending;
        }

        let due = labeled.usually_due(&timeline.update, &UpdateKeys::unknown(class.clone()), &timeline.usual.record);
        let shown = show(&push, &labeled, &labeled, (Some(expectation), ending), &due, at(seconds));
        let result = shown.state.wait_result();
        if exit.is_none() && result != ProgressResult::Pending {
            exit = Some((u8::from(result != ProgressResult::Success), time));
        }
        shown_last = Some((shown.state.result(), result, shown.rule.unwrap()));
    }

    let page = match (expectation.state, expectation.started_at) {
        (ExpectationState::Missing, None) => "no build",
        (ExpectationState::Missing, Some(_)) => "stuck",
        _ => "-",
    };
    let (result, last_wait, rule) = shown_last.unwrap();
    assert_eq!(result == PushResult::Passed, last_wait == ProgressResult::Success, "the lists and the command agree");
    let last_code = u8::from(last_wait != ProgressResult::Success);
    let wait = match exit {
        None => "waits".into(),
        Some((code, time)) if last_wait == ProgressResult::Pending => format!("{code}{time}, then waits"),
        Some((code, time)) if code != last_code => format!("{code}{time}, then {last_code}"),
        Some((code, time)) => format!("{code}{time}"),
    };
    [page.into(), result.to_string(), wait, rule.to_string()]
}

fn report(timeline: Timeline, status: Status) -> Timeline {
    let trigger = if timeline.update.class == UpdateClass::PullRequest { Trigger::PullRequest } else { Trigger::Push };
    let timeline = timeline.status(status.seconds, "a", status.context, status.state);
    match status.name {
        "broken" => timeline.started_by(trigger).origin(|origin| origin.start_failure = Some(StartFailure::NoSteps)),
        "skipped" | "no run" => timeline.skipped(),
        "title" => timeline.started_by(trigger),
        "review" => timeline.started_by(Trigger::PullRequest).origin(|origin| origin.is_incidental = true),
        _ => timeline,
    }
}
