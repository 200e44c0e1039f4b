//! Reads the recent history of a branch from the forge: its latest commits, and whether it has had a push.
//!
//! The commits serve a repository whose mirror cannot show them. The pushes are needed because a listing dates only the
//! repository, and a commit can be much older than its push.

use jiff::Timestamp;
use serde_json::Value;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::builds::sample::BranchCommit;
use surehook_core::model::builds::short_ref_name;
use surehook_core::model::forges::ForgeError;

use crate::api::{Paging, escaped, if_visible};
use crate::dialect::fields::commit;
use crate::{Client, text, time};

/// The response of GitHub and Gitea for a repository without commits.
const EMPTY_REPOSITORY: Cause = Cause::Http(409);

#[derive(Clone, Debug)]
struct ListedCommit {
    commit: BranchCommit,
    first_parent: Option<String>,
}

/// An entry in the list of a repository's activity.
#[derive(Clone, Debug)]
struct Activity {
    at: Timestamp,
    /// Empty if it concerns no ref. `None` if it is unknown, as when GitLab combines the refs of one push.
    short_name: Option<String>,
}

impl Client {
    /// The commit of a branch or id, and its first parents among the `count` latest commits. Empty if there is no such
    /// commit. Costs one request.
    pub async fn first_parents(
        &self,
        id: i64,
        full_name: &str,
        start: &str,
        count: usize,
    ) -> Result<Vec<BranchCommit>, ForgeError> {
        let dialect = self.dialect();
        let route = dialect.commits_route(id, full_name, &escaped(start));
        let route = format!("{route}&{}={count}", dialect.paging().parameter);
        let parse = |body: &Value| body.as_array()?.iter().take(count).map(listed_commit).collect::<Option<Vec<_>>>();
        let listed = match self.api.get(&route, parse).await {
            Err(ForgeError::NotFound(_)) => Vec::new(),
            Err(error) if error.cause() == EMPTY_REPOSITORY => Vec::new(),
            page => page?.body,
        };
        let chain = std::iter::successors(listed.first(), |child| {
            listed.iter().find(|other| child.first_parent.as_ref() == Some(&other.commit.id))
        });
        Ok(chain.take(count).map(|found| found.commit.clone()).collect())
    }

    /// False only if the forge shows that the branch has had no push since this time. Costs one request.
    pub async fn may_have_push_since(
        &self,
        id: i64,
        full_name: &str,
        branch: &str,
        since: Timestamp,
    ) -> Result<bool, ForgeError> {
        let Paging { parameter, size } = self.dialect().paging();
        let route = format!("{}&{parameter}={size}", self.dialect().pushes_route(id, full_name, &escaped(branch)));
        let parse = |body: &Value| body.as_array()?.iter().map(activity).collect::<Option<Vec<_>>>();
        let Some(page) = if_visible(self.api.get(&route, parse).await)? else { return Ok(true) };

        // The forge rounds its times down.
        let recent = Vec::from_iter(page.body.iter().filter(|entry| entry.at.as_second() >= since.as_second()));
        let has_more = page.next_query.is_some() || page.body.len() >= size;
        let is_incomplete = has_more && recent.len() == page.body.len();
        Ok(is_incomplete || recent.iter().any(|entry| entry.short_name.as_ref().is_none_or(|name| name == branch)))
    }
}

/// The second name of each field is GitLab's.
fn listed_commit(fields: &Value) -> Option<ListedCommit> {
    let id = commit(&fields["sha"]).or_else(|| commit(&fields["id"]))?;
    let committed_at = time(&fields["commit"]["committer"]["date"]).or(time(&fields["committed_date"]))?;
    let author = text(&fields["commit"]["author"]["name"]).or_else(|| text(&fields["author_name"]));
    let committer = text(&fields["commit"]["committer"]["name"]).or_else(|| text(&fields["committer_name"]));
    let message = fields["commit"]["message"].as_str().or(fields["message"].as_str()).unwrap_or_default();
    Some(ListedCommit {
        commit: BranchCommit::new(id, author, committer.unwrap_or_default(), committed_at, message),
        first_parent: commit(&fields["parents"][0]["sha"]).or_else(|| commit(&fields["parent_ids"][0])),
    })
}

/// The names of each field are those of GitHub, Gitea and GitLab.
fn activity(fields: &Value) -> Option<Activity> {
    let at = ["timestamp", "created", "created_at"].iter().find_map(|name| time(&fields[*name]))?;
    let name = [&fields["ref"], &fields["ref_name"], &fields["push_data"]["ref"]].into_iter().find_map(Value::as_str);
    Some(Activity { at, short_name: name.map(|name| short_ref_name(name).to_owned()) })
}
