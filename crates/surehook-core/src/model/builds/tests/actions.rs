//! The conclusions from the triggers of workflows. The reader has its own tests.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::timeline::{at, row};
use crate::model::builds::actions::ActionsOutlook::{Filtered, OtherCi, Untriggered};
use crate::model::builds::actions::{ActionsOutlook, JudgedFiles};
use crate::model::builds::keys::UpdateKeys;
use crate::model::builds::record::BuildRecord;
use crate::model::builds::status::StatusState::Success;
use crate::model::builds::triggers::{Exclusion, JudgedWorkflow, TriggerVerdict};
use crate::model::builds::usual::recorded_update::{RunCause, RunSource};
use crate::model::builds::{
    CiFile, Lesson, Queue, RecordedUpdate, Report, RequestedFacts, Rule, StoredBuild, UpdateClass, UsualFacts, step,
};

fn main() -> UpdateClass {
    UpdateClass::DefaultBranch("main".into())
}

/// A status of each of these. A capital starts the name of a workflow in Gitea, and anything else is a context.
fn reports(names: &str, event: &str) -> Vec<Report> {
    let mut timeline = row("");
    for name in names.split(',').filter(|name| !name.is_empty()) {
        let is_workflow = name.starts_with(char::is_uppercase);
        let context = if is_workflow { format!("{name} / job ({event})") } else { name.to_owned() };
        timeline = timeline.status(1, "a", &context, Success);
    }
    timeline.labeled().facts.statuses.remove("a").unwrap_or_default()
}

fn recorded(reports: &[Report], second: i64) -> RecordedUpdate {
    let workflows = |is_recognized: bool| {
        let reports = reports.iter().filter(|report| report.is_recognized() == is_recognized);
        reports.map(|report| (report.workflow().id, report.workflow().name)).collect()
    };
    RecordedUpdate {
        commit: second.to_string(),
        pushed_at: at(second),
        workflows: workflows(true),
        others: Some(workflows(false)),
        is_conclusive: true,
        ..RecordedUpdate::default()
    }
}

/// Each word has the reporters of one update.
fn record_of(class: &UpdateClass, story: &str) -> BuildRecord {
    let mut record = BuildRecord::default();
    for (second, names) in (1..).zip(story.split_whitespace()) {
        let reports = reports(names, "push");
        record.note_contexts(&reports);
        record.add(class, [recorded(&reports, second)]);
    }
    record
}

/// Each word is `NAME:VERDICT`.
fn files(verdicts: &str) -> Vec<JudgedWorkflow> {
    let file = |(index, word): (usize, &str)| {
        let (name, verdict) = word.split_once(':').unwrap();
        let is_dispatched = verdict == "dispatch";
        let verdict = match verdict {
            "starts" => TriggerVerdict::Starts,
            "paths" => TriggerVerdict::Excluded(Exclusion::Paths),
            "refs" => TriggerVerdict::Excluded(Exclusion::Refs),
            "event" | "dispatch" => TriggerVerdict::Excluded(Exclusion::Event),
            _ => TriggerVerdict::Unknown,
        };
        JudgedWorkflow {
            path: index.to_string(),
            names: vec![name.into()],
            has_run_name: false,
            is_dispatched,
            verdict,
        }
    };
    verdicts.split_whitespace().enumerate().map(file).collect()
}

fn judged(verdicts: &str) -> JudgedFiles {
    JudgedFiles { files: files(verdicts), earlier: BTreeMap::new() }
}

#[test]
fn only_the_path_filters_of_all_usual_workflows_excuse_an_update() {
    for (story, present, verdicts, expected) in [
        ("Api Web", "", "Api:paths Web:paths Release:refs", Filtered),
        ("Api Web", "", "Api:starts Web:paths", ActionsOutlook::Starts(at(1))),
        ("Api Web", "", "Api:refs Web:paths", Untriggered),
        ("Api Web", "", "Api:event Web:paths", Untriggered),
        ("Api Web", "", "Web:paths", Untriggered),
        ("Api Web", "", "Api:dispatch Web:paths", ActionsOutlook::Unknown),
        ("Web", "", "Api:dispatch Web:paths", Filtered),
        ("Api Web", "", "Api:paths Web:unknown", ActionsOutlook::Unknown),
        ("Api Web", "", "Api:paths Web:paths New:starts", ActionsOutlook::Unknown),
        ("Api", "", "Api:paths Api:refs", Untriggered),
        ("Api,ci/test Api", "", "Api:paths", OtherCi),
        // The unrecognized service can be a CI server that has lost the update.
        ("Api,tests Api,tests", "", "Api:paths", OtherCi),
        ("Api,tests Api,tests", "tests", "Api:paths", Filtered),
        ("Api,tests Api Api", "", "Api:paths", Filtered),
        ("tests Api Api", "", "Api:paths", OtherCi),
        ("tests Api Api", "tests", "Api:paths", Filtered),
    ] {
        let history = record_of(&main(), story).actions_history(&main(), &reports(present, "push")).unwrap();
        assert_eq!(history.outlook(Some(&judged(verdicts))), expected, "{story} with {verdicts}");
    }
    assert!(record_of(&main(), "ci/test").actions_history(&main(), &[]).is_none());
}

#[test]
fn a_workflow_that_ran_for_another_event_is_not_usual_but_a_deleted_one_is() {
    let mut record = record_of(&main(), "Nightly Api");
    let outlook = |record: &BuildRecord, judged: &JudgedFiles| {
        record.actions_history(&main(), &[]).unwrap().outlook(Some(judged))
    };
    for (at_last_run, expected) in [("Nightly:event", Filtered), ("Nightly:starts", Untriggered)] {
        let earlier = BTreeMap::from([("1".to_owned(), files(at_last_run))]);
        assert_eq!(outlook(&record, &JudgedFiles { earlier, ..judged("Nightly:event Api:paths") }), expected);
    }

    record.retire_file(&CiFile::Workflow(vec!["Nightly".into()]), at(3));
    assert_eq!(outlook(&record, &judged("Api:paths")), Untriggered);
    assert_eq!(outlook(&record, &judged("Nightly:refs Api:paths")), Untriggered, "its file was only renamed");

    let mut record = record_of(&main(), &format!("ci/test {}", "Api ".repeat(30)));
    record.retire_file(&CiFile::OtherServer, at(40));
    assert_eq!(outlook(&record, &judged("Api:paths")), OtherCi, "it may have further files, and run rarely");
}

/// A build on GitHub. Each item is the position of a workflow's file among [`files`], and the cause of its run. All runs
/// have the name `CI`.
fn built_on_github(runs: &[(usize, RunCause)], second: i64) -> RecordedUpdate {
    let mut update = recorded(&[], second);
    for &(file, cause) in runs {
        update.workflows.insert(format!("workflow {file}"), "CI".into());
        update.sources.insert(format!("workflow {file}"), RunSource { path: Some(file.to_string()), cause });
    }
    update
}

#[test]
fn only_a_run_that_an_update_has_started_makes_its_filter_on_refs_suspect() {
    use RunCause::{Dispatch, Other, Update};
    for (causes, verdict, expected) in [
        (&[Update][..], "refs", Untriggered),
        (&[Other], "refs", Filtered),
        (&[Other], "dispatch", Filtered),
        (&[Dispatch], "dispatch", ActionsOutlook::Unknown),
        // A person runs it by hand, because its trigger is broken.
        (&[Update, Other], "refs", Untriggered),
    ] {
        let mut record = BuildRecord::default();
        record.add(
            &main(),
            (1..).zip(causes).map(|(second, cause)| built_on_github(&[(0, Update), (1, *cause)], second)),
        );
        let judged = judged(&format!("CI:paths CI:{verdict}"));
        assert_eq!(record.actions_history(&main(), &[]).unwrap().outlook(Some(&judged)), expected, "{causes:?}");
    }
}

#[test]
fn one_of_two_workflows_with_the_same_name_is_missed_unless_the_other_ran_by_hand() {
    let mut record = BuildRecord::default();
    record.add(&main(), [built_on_github(&[(0, RunCause::Update), (1, RunCause::Update)], 1)]);
    let mut reports = reports("ci", "push");
    reports[0].status.context = "CI".into();
    reports[0].origin.source = "run of workflow 0 for a ref".into();
    reports[0].origin.path = Some("0".into());

    let history = record.actions_history(&main(), &reports).unwrap();
    for (cause, expected) in [(RunCause::Update, &["workflow 1"][..]), (RunCause::Other, &[])] {
        let recorded = built_on_github(&[(0, cause)], 2);
        let missed = history.missed(&judged("CI:starts CI:starts"), (&row("").update, &recorded), &reports);
        assert_eq!(Vec::from_iter(missed.keys()), expected);
    }
}

#[test]
fn a_run_without_a_path_belongs_to_the_file_that_had_its_name() {
    let history = record_of(&main(), "Api").actions_history(&main(), &[]).unwrap();
    for (then, now, expected) in [
        ("Api:unknown", "Backend:paths", Filtered),
        ("Api:unknown", "Backend:refs Api:paths", Untriggered),
        ("Web:unknown Api:unknown", "Web:paths", Untriggered),
    ] {
        let earlier = BTreeMap::from([("1".to_owned(), files(then))]);
        assert_eq!(history.outlook(Some(&JudgedFiles { earlier, ..judged(now) })), expected, "{now}");
    }
}

#[test]
fn a_job_of_a_workflow_without_a_name_belongs_to_the_file_that_has_it() {
    for (job, expected) in [("test (1.20)", Filtered), ("Test: all", Filtered), ("unknown", Untriggered)] {
        let mut record = BuildRecord::default();
        record.add(&main(), [recorded(&reports(&format!("/ {job} (push)"), ""), 1)]);
        let mut judged = judged("a.yml:paths b.yml:refs");
        judged.files[0].names.push("/ test".into());
        judged.files[1].names.push("/ deploy".into());
        assert_eq!(record.actions_history(&main(), &[]).unwrap().outlook(Some(&judged)), expected, "{job}");
    }
}

#[test]
fn a_late_build_awaits_only_the_workflows_that_must_start() {
    let mut record = record_of(&main(), "Api,Deleted,Doubtful,Filtered,Retired");
    record.retire_file(&CiFile::Workflow(vec!["Retired".into()]), at(2));

    let history = record.actions_history(&main(), &[]).unwrap();
    let excluded = history.excluded(&judged("Api:starts Doubtful:unknown Filtered:paths"));
    let expected = reports("Deleted,Doubtful,Filtered,Retired", "push");
    assert_eq!(excluded, Vec::from_iter(expected.iter().map(|report| report.workflow().id)));
}

#[test]
fn a_late_build_awaits_a_workflow_whose_runs_have_their_own_names() {
    let workflows = BTreeMap::from([("workflow 7".to_owned(), "Test of a1b2c3".to_owned())]);
    let mut record = BuildRecord::default();
    record.add(&main(), [RecordedUpdate { workflows, ..recorded(&[], 1) }]);

    let mut judged = judged("Test:starts");
    judged.files[0].has_run_name = true;
    assert_eq!(record.actions_history(&main(), &[]).unwrap().excluded(&judged), [""; 0]);
}

#[test]
fn a_workflow_has_stopped_at_its_first_certain_miss_or_its_second_in_pull_requests() {
    let tag = UpdateClass::Tag("v".into());
    for (class, verdicts, runs, expected) in [
        (main(), "Api:starts Web:starts", "Web", "Api"),
        (tag, "Api:starts Web:starts", "Web", "Api"),
        (main(), "Api:starts Web:starts", "Web Api,Web", ""),
        (main(), "Api:unknown Web:starts", "Web", ""),
        (main(), "Api:paths Web:starts New:starts", "Web", ""),
        // A schedule has started it, so the push may have started nothing.
        (main(), "Api:starts Web:event", "Web", ""),
        (UpdateClass::PullRequest, "Api:starts Web:starts", "Web", ""),
        (UpdateClass::PullRequest, "Api:starts Web:starts", "Web Api,Web Web", ""),
        (UpdateClass::PullRequest, "Api:starts Web:starts", "Web Web", "Api"),
    ] {
        let mut record = record_of(&main(), "Api Web");
        let mut update = row("").update;
        update.class = class.clone();
        for (second, names) in (10..).zip(runs.split(' ')) {
            let reports = reports(names, if class == UpdateClass::PullRequest { "pull_request" } else { "push" });
            let mut recorded = recorded(&reports, second);
            let history = record.actions_history(&class, &reports).unwrap();
            recorded.missed = history.missed(&judged(verdicts), (&update, &recorded), &reports);
            record.add(&class, [recorded]);
        }
        let names = Vec::from_iter(record.stopped().iter().map(|workflow| workflow.name.as_str()));
        assert_eq!(names.join(","), expected, "{class:?} with {verdicts}: {runs}");

        record.retire(at(20));
        record.add(&class, []);
        assert!(record.stopped().is_empty());
    }
}

/// Pushes each path without a build, and then builds another directory. Returns the rule for the last of them.
fn rule_after_misses(committer: &str, is_ordinary_push: bool, paths: &str, outlook: fn(i64) -> ActionsOutlook) -> Rule {
    let mut timeline = row("").with_own_webhook().with_precedents(&[main()]);
    timeline.update.class = main();
    timeline.update.is_ordinary_push = is_ordinary_push;

    let mut rule = Rule::Waiting;
    for (second, path) in (10..).step_by(10).zip(paths.split(' ')) {
        timeline.update.target.pushed_at = at(second);
        let keys = UpdateKeys::of_change(main(), committer, [&path.to_owned()]);
        let usual = UsualFacts {
            learned: Cow::Owned(timeline.usual.clone()),
            keys: keys.into(),
            actions: outlook(second),
            is_survey_pending: false,
            is_partly_unreadable: false,
        };
        let (queue, labeled) = (Queue::default(), timeline.labeled());
        let requested = RequestedFacts { queue: Some(&queue), usual: Some(usual), rescue: None };
        let decision = step(&labeled, StoredBuild::new(&timeline.update.target, at(9000)), &requested).unwrap();

        rule = decision.rule;
        for lesson in &decision.lessons {
            lesson.teach(&mut timeline.usual.excuses, lesson.keys().unwrap(), at(second));
        }
        let other = UpdateKeys::of_change(main(), "Grace", [&"web/a.js".to_owned()]);
        Lesson::Built.teach(&mut timeline.usual.excuses, &other, at(second + 5));
    }
    rule
}

#[test]
fn an_update_that_must_start_a_workflow_is_learned_only_as_a_workflows_own() {
    type Outlook = fn(i64) -> ActionsOutlook;
    let stopped: Outlook = |_| ActionsOutlook::Starts(at(1));
    let running: Outlook = |second| ActionsOutlook::Starts(at(second - 5));
    let unknown: Outlook = |_| ActionsOutlook::Unknown;
    let other_ci: Outlook = |_| OtherCi;
    let (same, different) = ("api/a.c api/b.c api/c.c api/d.c", "VERSION api/a.c Cargo.lock");
    for (index, (committer, is_ordinary_push, paths, outlook, expected)) in [
        ("Ada", true, same, unknown, Rule::NotUsual),
        ("Ada", true, same, running, Rule::NoStatus),
        ("Ada", false, same, stopped, Rule::NoStatus),
        // A poll does not show that a workflow has pushed under this name.
        ("Ada", false, same, running, Rule::NotUsual),
        ("Release Bot", true, same, running, Rule::NotUsual),
        ("Release Bot", false, different, running, Rule::NoStatus),
        ("github-actions[bot]", false, different, running, Rule::NotUsual),
        ("github-actions[bot]", false, different, other_ci, Rule::NoStatus),
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(rule_after_misses(committer, is_ordinary_push, paths, outlook), expected, "row {index}");
    }
}
