//! Recognizes skip markers, keeps them in a message that is cut, and keeps the last push of a reconstructed event from
//! skipping the builds of the earlier ones.

use super::push::SKIP_MARKERS;
use crate::model::pushes::payload::PushEvent;
use crate::text::shortened;

/// The default of Jenkins' GitLab plugin. A push with it is sent, because other CI servers build it.
const JENKINS_MARKER: &str = "[ci-skip]";
/// Those of GitHub Actions and GitLab CI. They change no webhook, because neither takes one.
const FORGE_MARKERS: [&str; 5] =
    ["[skip actions]", "[actions skip]", "\nskip-checks: true", "\nskip-checks:true", "[skip-ci]"];

/// Whether a commit message or a title asks a CI server to build nothing.
pub fn has_skip_marker(text: &str) -> bool {
    let lowercase = text.to_ascii_lowercase();
    has_common_marker(text) || FORGE_MARKERS.iter().any(|marker| lowercase.contains(marker))
}

/// Cuts a commit message to `bytes_max`, and returns whether it did. A skip marker that the cut would remove replaces the
/// end of what remains, because filters and CI servers see only that.
pub fn shortened_message(message: &str, bytes_max: usize) -> (String, bool) {
    let (start, is_cut) = shortened(message, bytes_max);
    if !is_cut {
        return (message.to_owned(), false);
    }

    let lowercase = message.to_ascii_lowercase();
    let mut markers = SKIP_MARKERS.into_iter().chain([JENKINS_MARKER]).chain(FORGE_MARKERS);
    match markers.find(|marker| lowercase.contains(marker)) {
        Some(marker) if !lowercase[..start.len()].contains(marker) => {
            let ending = format!("\n{marker}");
            let (start, _) = shortened(message, bytes_max.saturating_sub(ending.len()));
            (format!("{start}{ending}"), true)
        }
        _ => (start.to_owned(), true),
    }
}

/// Turns `[skip ci]` in the head's message into `(skip ci)`, if the event may include an earlier push without a marker.
/// Some CI servers read only that message.
pub fn disable_misleading_skip_markers(push: &mut PushEvent) {
    let has_unmarked_commit =
        push.commits_truncated || push.commits.iter().any(|commit| !has_common_marker(&commit.message));
    if !push.reconstructed || !has_unmarked_commit {
        return;
    }
    for commit in push.commits.iter_mut().chain(&mut push.head_commit) {
        if commit.id == push.after {
            commit.message = commit.message.split_inclusive(']').map(disable_last_marker).collect();
        }
    }
}

fn has_common_marker(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    text.contains(JENKINS_MARKER) || SKIP_MARKERS.iter().any(|marker| text.contains(marker))
}

/// `text` has no closing bracket before its end.
fn disable_last_marker(text: &str) -> String {
    match text.strip_suffix(']').and_then(|text| text.rsplit_once('[')) {
        Some((start, words)) if has_common_marker(text) => format!("{start}({words})"),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::pushes::payload::Commit;

    #[test]
    fn a_cut_keeps_the_skip_marker() {
        for (message, expected) in [
            ("Short [skip ci]", ("Short [skip ci]", false)),
            ("Update the list of ports", ("Update the list of p", true)),
            ("[Skip CI] Update the list", ("[Skip CI] Update the", true)),
            ("Update the list of ports [Skip CI]", ("Update the\n[skip ci]", true)),
            ("Update all ééééé [no ci]", ("Update all \n[no ci]", true)),
        ] {
            let (text, is_cut) = shortened_message(message, 20);
            assert_eq!((text.as_str(), is_cut), expected);
        }
    }

    #[test]
    fn a_marker_is_disabled_only_if_it_could_skip_an_earlier_push() {
        const MARKED: &str = "[docs] é [Skip CI] [no ci]\n";
        for (reconstructed, earlier, expected) in
            [(true, "Code", "[docs] é (Skip CI) (no ci)\n"), (true, "Notes [ci skip]", MARKED), (false, "Code", MARKED)]
        {
            let commit =
                |id: &str, message: &str| Commit { id: id.into(), message: message.into(), ..Commit::default() };
            let mut push = PushEvent {
                reconstructed,
                after: "2".into(),
                commits: vec![commit("1", earlier), commit("2", MARKED)],
                head_commit: Some(commit("2", MARKED)),
                ..PushEvent::default()
            };
            disable_misleading_skip_markers(&mut push);
            let messages = Vec::from_iter(push.commits.iter().chain(&push.head_commit).map(|commit| &commit.message));
            assert_eq!(messages, [earlier, expected, expected]);
        }
    }
}
