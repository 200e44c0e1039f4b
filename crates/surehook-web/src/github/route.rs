//! Parses the paths and the paging parameters of GitHub's API. Pure.

use surehook_git::name::SEGMENTS_MAX;

const PER_PAGE_DEFAULT: u32 = 30;
const PER_PAGE_MAX: u32 = 100;
const PAGE_MAX: u32 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Show,
    Create,
    List,
    Combine,
    Commit,
}

/// One reading of a path under `/repos`.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) repository: String,
    pub(super) operation: Operation,
    /// A commit id or the name of a ref. Empty for [`Operation::Show`].
    pub(super) commit: String,
}

/// Removes escapes and outer slashes. Returns `None` for a path that cannot name anything.
pub(super) fn decode(path: &str) -> Option<String> {
    let path = percent_encoding::percent_decode_str(path).decode_utf8().ok()?;
    (!path.contains(char::is_control)).then(|| path.trim_matches('/').to_owned())
}

/// Lists every reading of a decoded path. There can be several, because repositories and branches contain slashes.
pub(super) fn parse(path: &str, is_post: bool) -> Vec<Route> {
    let Some(path) = path.strip_prefix("repos/") else { return Vec::new() };
    let segments: Vec<&str> = path.split('/').collect();
    let read = |at: usize| {
        let (repository, rest) = segments.split_at(at);
        let (operation, commit) = match (is_post, rest) {
            (true, ["statuses", _]) => (Operation::Create, &rest[1..]),
            (false, ["statuses", _, ..]) => (Operation::List, &rest[1..]),
            (false, ["commits", commit @ .., "statuses"]) if !commit.is_empty() => (Operation::List, commit),
            (false, ["commits", commit @ .., "status"]) if !commit.is_empty() => (Operation::Combine, commit),
            (false, ["commits", _, ..]) => (Operation::Commit, &rest[1..]),
            (false, []) => (Operation::Show, rest),
            _ => return None,
        };
        Some(Route { repository: repository.join("/"), operation, commit: commit.join("/") })
    };
    let mut routes = Vec::from_iter((1..=segments.len().min(SEGMENTS_MAX)).filter_map(read));
    // This reading fits any path below `commits`, so it must not hide a repository with that segment in its name.
    routes.sort_by_key(|route| route.operation == Operation::Commit);
    routes
}

#[derive(Clone, Copy)]
pub(super) struct Paging {
    page: u32,
    pub(super) per_page: u32,
}

impl Paging {
    /// As at GitHub, an invalid value selects the default, and a large one the limit.
    pub(super) fn parse(query: Option<&str>) -> Self {
        let number = |prefix: &str| {
            let text = query?.split('&').find_map(|pair| pair.strip_prefix(prefix))?;
            text.parse::<u32>().ok().filter(|number| *number > 0)
        };
        Self {
            page: number("page=").unwrap_or(1).min(PAGE_MAX),
            per_page: number("per_page=").unwrap_or(PER_PAGE_DEFAULT).min(PER_PAGE_MAX),
        }
    }

    pub(super) fn offset(self) -> u32 {
        (self.page - 1) * self.per_page
    }

    /// The value of the `Link` header, if there are other pages.
    pub(super) fn links(self, url: &str, has_more: bool) -> Option<String> {
        let Self { page, per_page } = self;
        let links: Vec<String> = [(has_more, page + 1, "next"), (page > 1, page - 1, "prev"), (page > 1, 1, "first")]
            .into_iter()
            .filter(|(exists, ..)| *exists)
            .map(|(_, page, relation)| format!("<{url}?per_page={per_page}&page={page}>; rel=\"{relation}\""))
            .collect();
        (!links.is_empty()).then(|| links.join(", "))
    }
}
