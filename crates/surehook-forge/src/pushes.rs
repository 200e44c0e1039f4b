//! Reads whether a branch has had a recent push. A listing dates only the repository, and a commit can be much older.

use jiff::Timestamp;
use serde_json::Value;
use surehook_core::model::builds::short_ref_name;
use surehook_core::model::forges::ForgeError;

use crate::api::{Paging, escaped, if_visible};
use crate::{Client, time};

/// An entry in the list of a repository's activity.
#[derive(Clone, Debug)]
struct Activity {
    at: Timestamp,
    /// Empty if it concerns no ref. `None` if it is unknown, as when GitLab combines the refs of one push.
    short_name: Option<String>,
}

impl Client {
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

/// The names of each field are those of GitHub, Gitea and GitLab.
fn activity(fields: &Value) -> Option<Activity> {
    let at = ["timestamp", "created", "created_at"].iter().find_map(|name| time(&fields[*name]))?;
    let name = [&fields["ref"], &fields["ref_name"], &fields["push_data"]["ref"]].into_iter().find_map(Value::as_str);
    Some(Activity { at, short_name: name.map(|name| short_ref_name(name).to_owned()) })
}
