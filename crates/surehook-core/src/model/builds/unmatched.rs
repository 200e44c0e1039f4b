//! Notices that an endpoint which expects only usual builds sees none, although a CI server seems to report.
//!
//! Such an endpoint learns no precedent, and so would never page.

use std::collections::BTreeSet;

use crate::model::alerts::problem::Kind;
use crate::model::builds::facts::context_glob::ContextGlob;
use crate::model::builds::facts::reporter::is_auxiliary;

/// Fewer commits can be those of a new repository, whose matching workflow has not had a reason to run.
const COMMITS_MIN: usize = 3;

/// One of an endpoint's latest builds.
#[derive(Clone, Debug, Default)]
pub struct RecentBuild {
    pub repository: String,
    pub commit: String,
    /// It got no matching status, and opened no alert because it has no precedent or cannot be read.
    pub is_unwatched: bool,
    /// All that were reported for its commit.
    pub contexts: Vec<String>,
    /// Why some of its results cannot be read.
    pub unreadable: Option<String>,
}

/// The builds that show the problem, or none, and its kind. A glob that works in other repositories may omit these on
/// purpose, so that is only a notice. `precedents` are pairs of a repository and a context. `other_globs` are those of
/// the other endpoints.
pub fn find<'b>(
    builds: &'b [RecentBuild],
    precedents: &[(String, String)],
    glob: &str,
    other_globs: &[&str],
) -> (Kind, Vec<&'b RecentBuild>) {
    let matches = matcher(&[glob]);
    let matched = Vec::from_iter(builds.iter().filter(|build| build.contexts.iter().any(|context| matches(context))));
    let mut watched = BTreeSet::from_iter(matched.iter().map(|build| &build.repository));
    watched.extend(precedents.iter().filter(|(_, context)| matches(context)).map(|(repository, _)| repository));

    let mut found =
        Vec::from_iter(builds.iter().filter(|build| build.is_unwatched && !watched.contains(&build.repository)));
    if watched.is_empty() {
        found.retain(|build| build.unreadable.is_some() || build.contexts.iter().any(|context| !is_auxiliary(context)));
        return (Kind::StatusesUnmatched, if are_enough(&found) { found } else { Vec::new() });
    }

    // The glob works elsewhere. It omits on purpose the contexts beside its own, and those of other endpoints.
    let omitted = BTreeSet::from_iter(matched.iter().flat_map(|build| &build.contexts));
    let is_for_other_endpoint = matcher(other_globs);
    let is_explained =
        |context: &String| is_auxiliary(context) || omitted.contains(context) || is_for_other_endpoint(context);
    found.retain(|build| !build.contexts.iter().all(is_explained));

    found.sort_by_key(|build| &build.repository);
    let by_repository = found.chunk_by(|one, other| one.repository == other.repository);
    (Kind::RepositoriesUnwatched, by_repository.filter(|builds| are_enough(builds)).flatten().copied().collect())
}

fn are_enough(builds: &[&RecentBuild]) -> bool {
    BTreeSet::from_iter(builds.iter().map(|build| &build.commit)).len() >= COMMITS_MIN
}

/// Compares in lowercase, as precedents are stored.
fn matcher(globs: &[&str]) -> impl Fn(&str) -> bool + use<> {
    let globs = Vec::from_iter(globs.iter().filter_map(|glob| ContextGlob::parse(&glob.to_lowercase()).ok()));
    move |context| globs.iter().any(|glob| glob.matches(&context.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a build: its repository, and its contexts or `?` if they cannot be read.
    #[test]
    fn three_commits_with_only_unexplained_statuses_show_a_wrong_glob() {
        for (name, words, expected) in [
            ("a wrong glob", "a:test b:test c:test d:", "abc"),
            ("too few", "a:test a:test a:", ""),
            ("no CI", "a: a: a:", ""),
            ("only previews", "a:netlify a:netlify a:netlify", ""),
            ("nothing can be read", "a:? a:? b:?", "aab"),
            ("the CI server can be read", "a:? a:? a:? b:ci", ""),
            ("one match", "a:test a:test a:test a:ci", ""),
            ("a precedent", "p:test p:test p:test", ""),
            ("other names in one repository", "a:test a:test a:test b:ci c:test", "aaa"),
            ("a service beside the CI server", "a:scan a:scan a:scan b:ci,scan", ""),
            ("another endpoint's CI server", "a:jenkins a:jenkins a:jenkins b:ci", ""),
        ] {
            let builds = Vec::from_iter(words.split(' ').enumerate().map(|(number, word)| {
                let (repository, contexts) = word.split_once(':').unwrap();
                RecentBuild {
                    repository: repository.into(),
                    commit: number.to_string(),
                    is_unwatched: !contexts.starts_with("ci"),
                    contexts: contexts.split(',').filter(|context| context.len() > 1).map(Into::into).collect(),
                    unreadable: (contexts == "?").then(String::new),
                }
            }));
            let precedents = Vec::from_iter(words.starts_with('p').then(|| ("p".to_owned(), "ci".to_owned())));
            let (kind, found) = find(&builds, &precedents, "ci", &["jenkins"]);
            let works_elsewhere = words.contains(":ci") || !precedents.is_empty();
            assert_eq!(kind.severity().is_none(), works_elsewhere, "{name}");
            assert_eq!(String::from_iter(found.iter().map(|build| build.repository.as_str())), expected, "{name}");
        }
    }
}
