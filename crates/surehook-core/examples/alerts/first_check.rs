//! Takes the place of a first build check at the end of each history. Each push is one commit, and requests are free.

use jiff::Timestamp;
use surehook_core::model::builds::sample::{
    LATEST_COMMITS_MAX, LISTED_COMMITS_MAX, RepositorySample, SampleFindings, probed_depths, teaching_depths,
};
use surehook_core::model::builds::{ContextGlob, UsualBuilds};

use crate::history::Event;

/// The repositories whose default branches it names, although no build is lost.
pub(crate) fn false_findings(repositories: &[Vec<Event>]) -> Vec<String> {
    let glob = ContextGlob::parse("*").expect("the glob is valid");
    let samples = Vec::from_iter(repositories.iter().filter_map(|events| sample(events, &glob)));
    let findings = SampleFindings::of(&samples, &glob, Timestamp::MAX);
    findings.unbuilt.into_iter().map(|head| head.repository).collect()
}

fn sample(events: &[Event], glob: &ContextGlob) -> Option<RepositorySample> {
    let pushes = events.iter().filter(|event| event.is_on_default_branch());
    let lines = Vec::from_iter(pushes.flat_map(|event| &event.lines).rev().take(LISTED_COMMITS_MAX));
    let mut chain = Vec::from_iter(lines.iter().map(|line| line.sampled_head()));
    chain.first_mut()?.due_at = Some(Timestamp::UNIX_EPOCH);

    // It keeps the results of every commit that a check may read.
    let mut readable = probed_depths(&chain);
    for unbuilt in chain.iter().take(LATEST_COMMITS_MAX).take_while(|commit| !commit.is_built(glob)) {
        for depth in teaching_depths(&chain, &unbuilt.person, glob) {
            readable.extend([depth, depth - 1]);
        }
    }
    for (depth, commit) in chain.iter_mut().enumerate() {
        if !readable.contains(&depth) {
            commit.is_unread = true;
            commit.reports.clear();
        }
    }

    Some(RepositorySample::new(&lines[0].repo, &chain, &[], &UsualBuilds::default(), glob))
}
