//! Audits which pushes surehook reports as not built, while the gateway drops some webhooks silently. No I/O.

use std::collections::HashSet;

use crate::verdict::{Kind, Verdict};

/// The gateway acknowledges and drops one delivery in this many.
pub(crate) const ONE_IN: u64 = 5;

/// A delivered event.
#[derive(Clone, Debug)]
pub(crate) struct Push {
    pub(crate) delivery_id: String,
    pub(crate) repository: String,
    pub(crate) name: String,
    pub(crate) sequence: i64,
    /// `None` for a deletion.
    pub(crate) commit: Option<String>,
    /// It is a branch update that lists no commits.
    pub(crate) is_empty: bool,
    /// The state of its build according to surehook.
    pub(crate) state: Option<String>,
}

/// What a push must be reported as, judged without surehook's record of statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Truth {
    /// It is a deletion, it was built, its ref was deleted, or a later push to its ref was built, even one that discarded
    /// its commit.
    Covered,
    /// An earlier push of its commit was built, and that build's status may precede or follow this push. Or it lists no
    /// commits, and needs a result only if a build starts.
    Undecided,
    Missing,
}

/// `dropped` and `ever_missing` hold delivery ids. The second has every build that was seen as missing during the run.
pub(crate) fn audit(
    pushes: &[Push],
    dropped: &HashSet<String>,
    ever_missing: &HashSet<String>,
    is_alert_open: bool,
    verdict: &mut Verdict,
) {
    let built: Vec<&Push> =
        pushes.iter().filter(|push| push.commit.is_some() && !dropped.contains(&push.delivery_id)).collect();
    for push in pushes {
        let name = || format!("event {} of {} ({})", push.sequence, push.repository, push.name);
        let is_dropped = dropped.contains(&push.delivery_id);
        let is_missing = push.state.as_deref() == Some("missing");
        verdict.dropped += usize::from(is_dropped);
        verdict.reported += usize::from(is_missing);
        if push.commit.is_some() && matches!(push.state.as_deref(), None | Some("expected" | "running")) {
            verdict.find(Kind::Pending, 1, || format!("{} has neither a result nor a missing build", name()));
            continue;
        }
        // A dropped push is rightly missing until a later build covers it.
        let was_wrongly_missing = (!is_dropped || push.commit.is_none()) && ever_missing.contains(&push.delivery_id);
        match truth(push, pushes, &built) {
            Truth::Covered => verdict.find(Kind::FalseAlarm, usize::from(is_missing || was_wrongly_missing), name),
            Truth::Undecided => verdict.undecided += 1,
            Truth::Missing => verdict.find(Kind::Unreported, usize::from(!is_missing), name),
        }
    }
    match (verdict.reported > 0, is_alert_open) {
        (true, false) => verdict.find(Kind::Unreported, 1, || "the alert build_missing is not open".into()),
        (false, true) => verdict.find(Kind::FalseAlarm, 1, || "the alert build_missing is open".into()),
        _ => {}
    }
}

fn truth(push: &Push, pushes: &[Push], built: &[&Push]) -> Truth {
    let mut truth = if push.is_empty { Truth::Undecided } else { Truth::Missing };
    let same_ref = pushes.iter().filter(|other| other.repository == push.repository && other.name == push.name);
    for covering in same_ref.filter(|other| other.sequence >= push.sequence) {
        if covering.commit.is_none() {
            return Truth::Covered;
        }
        for build in built.iter().filter(|it| it.repository == push.repository && it.commit == covering.commit) {
            if build.sequence >= covering.sequence {
                return Truth::Covered;
            }
            truth = Truth::Undecided;
        }
    }
    truth
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ref, commit, whether the push is dropped, and its correct state.
    const RUN: [(&str, Option<&str>, bool, Option<&str>); 6] = [
        ("main", Some("a"), true, Some("finished")),
        ("main", Some("b"), false, Some("finished")),
        ("main", Some("c"), true, Some("missing")),
        ("topic", Some("e"), true, Some("dismissed")),
        ("topic", None, true, None),
        ("other", Some("d"), false, Some("finished")),
    ];

    fn findings(change: Option<(usize, &str)>, ever_missing: &[&str], is_alert_open: bool) -> Vec<&'static str> {
        let (mut pushes, mut dropped) = (Vec::new(), HashSet::new());
        for (sequence, (name, commit, is_dropped, state)) in (0_i64..).zip(RUN) {
            let (commit, state) = (commit.map(String::from), state.map(String::from));
            dropped.extend(is_dropped.then(|| sequence.to_string()));
            let (delivery_id, repository, name) = (sequence.to_string(), "app".to_owned(), name.to_owned());
            pushes.push(Push { delivery_id, repository, name, sequence, commit, is_empty: false, state });
        }
        if let Some((position, state)) = change {
            pushes[position].state = Some(state.into());
        }
        let ever_missing = ever_missing.iter().map(|id| (*id).to_owned()).collect();
        let mut verdict = Verdict::default();
        audit(&pushes, &dropped, &ever_missing, is_alert_open, &mut verdict);
        verdict.wrong().into_iter().filter(|(_, count)| *count > 0).map(|(name, _)| name).collect()
    }

    #[test]
    fn a_correct_run_passes_and_each_defect_is_found() {
        assert!(findings(None, &["0", "2"], true).is_empty());
        assert_eq!(findings(None, &[], false), ["unreported drops"]);
        assert_eq!(findings(Some((2, "finished")), &[], false), ["unreported drops"]);
        assert_eq!(findings(Some((2, "expected")), &[], false), ["still pending"]);
        assert_eq!(findings(None, &["1"], true), ["false alarms"]);
        for position in [0, 1, 3, 4, 5] {
            assert_eq!(findings(Some((position, "missing")), &[], true), ["false alarms"], "{position}");
        }
    }
}
