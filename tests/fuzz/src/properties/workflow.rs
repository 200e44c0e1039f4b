//! A workflow file of Actions. The input is its text, and its triggers are applied to a few updates.

use super::triggers::{
    ActionsDialect, ChangedFiles, Exclusion, MatchBudget, TriggerEvent, TriggerVerdict, WorkflowFile,
};

const PATH: &str = ".github/workflows/ci.yml";
const SOURCE: &str = "src/lib/app.c";
const GUIDE: &str = "docs/guide.txt";

pub fn check(input: &[u8]) {
    let text = str::from_utf8(input).ok();
    let file = WorkflowFile::parse(PATH, text);
    let events = [
        TriggerEvent::Branch("main".to_owned()),
        TriggerEvent::Branch("release/1.10".to_owned()),
        TriggerEvent::Tag("v1.2.0".to_owned()),
        TriggerEvent::PullRequest { target: "main".to_owned(), stack_base: None, is_new_head: true },
    ];
    for event in &events {
        let judge = |files: Option<ChangedFiles>| {
            file.judge(ActionsDialect::Github, event, files.as_ref(), &mut MatchBudget::default())
        };
        let without_files = judge(None);
        let [source, guide, both] = [&[SOURCE][..], &[GUIDE], &[SOURCE, GUIDE]].map(|paths| judge(modified(paths)));

        if file.names.is_empty() {
            assert_eq!(both, TriggerVerdict::Unknown, "an unreadable file has a verdict");
        }
        assert_ne!(without_files, TriggerVerdict::Excluded(Exclusion::Paths), "unknown files are filtered");
        if without_files != TriggerVerdict::Unknown {
            assert_eq!(starts(both), starts(without_files), "the files overturn a certain verdict");
        }
        if matches!(event, TriggerEvent::Tag(_)) {
            assert_eq!(both, without_files, "the files matter for a tag");
        }
        if let (Some(source), Some(guide)) = (starts(source), starts(guide)) {
            assert_eq!(starts(both), Some(source || guide), "two files differ from each of them alone");
        }

        let on_gitea =
            file.judge(ActionsDialect::Gitea, event, modified(&[SOURCE, GUIDE]).as_ref(), &mut MatchBudget::default());
        assert!(on_gitea == both || on_gitea == TriggerVerdict::Unknown, "the dialects contradict each other");
    }
}

fn modified(paths: &[&str]) -> Option<ChangedFiles> {
    ChangedFiles::of_diff(Vec::new(), Vec::new(), paths.iter().map(|path| (*path).to_owned()).collect())
}

/// `None` if the verdict is unknown.
fn starts(verdict: TriggerVerdict) -> Option<bool> {
    match verdict {
        TriggerVerdict::Starts => Some(true),
        TriggerVerdict::Excluded(_) => Some(false),
        TriggerVerdict::Unknown => None,
    }
}
