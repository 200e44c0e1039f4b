//! Reads which files a commit or pull request changes, for a repository whose mirror cannot show them.

use serde_json::Value;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::ForgeError;

use crate::api::Paging;
use crate::{Client, text};

/// A renamed file has two paths. The last two names are GitLab's.
const PATH_FIELDS: [&str; 4] = ["filename", "previous_filename", "new_path", "old_path"];

/// Something that changes files.
#[derive(Clone, Copy, Debug)]
pub enum ChangeSet<'a> {
    /// Compared with its first parent.
    Commit(&'a str),
    /// Compared with its merge base.
    PullRequest(i64),
}

#[derive(Clone, Debug)]
struct ChangedFile {
    paths: Vec<String>,
    is_removed: bool,
}

impl Client {
    /// Costs one request. `None` if the forge does not list them all in it.
    pub async fn changed_paths(
        &self,
        id: i64,
        full_name: &str,
        change: ChangeSet<'_>,
    ) -> Result<Option<Vec<String>>, ForgeError> {
        let files = self.changed_files(id, full_name, change).await?;
        Ok(files.map(|files| files.into_iter().flat_map(|file| file.paths).collect()))
    }

    /// The files that a commit is known to delete. Costs one request.
    pub async fn removed_paths(&self, id: i64, full_name: &str, sha: &str) -> Result<Vec<String>, ForgeError> {
        let files = self.changed_files(id, full_name, ChangeSet::Commit(sha)).await?.unwrap_or_default();
        Ok(files.into_iter().filter(|file| file.is_removed).flat_map(|file| file.paths).collect())
    }

    async fn changed_files(
        &self,
        id: i64,
        full_name: &str,
        change: ChangeSet<'_>,
    ) -> Result<Option<Vec<ChangedFile>>, ForgeError> {
        let Paging { parameter, size } = self.dialect().paging();
        let route = format!("{}?{parameter}={size}", self.dialect().files_route(id, full_name, change));
        let parse = |body: &Value| {
            let files = body.as_array().or(body["files"].as_array())?;
            Some((files.len() < size).then(|| Vec::from_iter(files.iter().map(changed_file))))
        };

        match self.api.get(&route, parse).await {
            Ok(page) if page.next_query.is_some() => Ok(None),
            Ok(page) => Ok(page.body),
            // The forge is too old for the route, or the change is too large.
            Err(error) if matches!(error.cause(), Cause::NotFound | Cause::InvalidResponse | Cause::Http(422)) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

fn changed_file(fields: &Value) -> ChangedFile {
    ChangedFile {
        paths: PATH_FIELDS.iter().filter_map(|name| text(&fields[*name])).collect(),
        is_removed: fields["status"] == "removed" || fields["deleted_file"] == true,
    }
}
