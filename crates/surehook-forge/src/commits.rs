//! Reads the latest commits of a branch, for a repository whose mirror cannot show them.

use serde_json::Value;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::builds::sample::BranchCommit;
use surehook_core::model::forges::ForgeError;

use crate::api::escaped;
use crate::dialect::fields::commit;
use crate::{Client, text, time};

/// The response of GitHub and Gitea for a repository without commits.
const EMPTY_REPOSITORY: Cause = Cause::Http(409);

#[derive(Clone, Debug)]
struct ListedCommit {
    commit: BranchCommit,
    first_parent: Option<String>,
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
