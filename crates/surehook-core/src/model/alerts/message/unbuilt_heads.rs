//! The sentences about a missing build that the check of an endpoint has found. No webhook of it can be sent again.

use super::missing_builds::{context_label, paragraph};
use crate::model::alerts::builds::{AlertedBuild, BuildResult};
use crate::model::builds::pull_request::number_in;
use crate::model::wording::short_id;

/// Sets the explanation of the build, and returns its sentences without final periods.
pub fn explain(build: &mut AlertedBuild, usual_context: &str) -> Vec<String> {
    let (updates, repeat) = match number_in(&build.ref_name) {
        Some(_) => ("pull requests", "close and reopen the pull request"),
        None => ("this branch", "push another commit"),
    };
    let mut sentences = if build.result == BuildResult::Stuck {
        vec!["Check its runner, or restart it".to_owned()]
    } else {
        vec![
            format!("{} has built {updates} before", context_label(usual_context)),
            format!("Check that the CI is turned on, then {repeat}"),
        ]
    };
    sentences.push(format!("If it needs no build: surehook build dismiss {}", short_id(build.event_id)));

    build.explanation = paragraph(&sentences);
    sentences
}
