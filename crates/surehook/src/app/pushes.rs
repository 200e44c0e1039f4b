//! Reads the ref and commits from event payloads, to label lists and to search them.

use std::collections::HashMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_outbox::store::operate::{self, Event, EventFilter};
use utoipa::ToSchema;
use uuid::Uuid;

use super::{App, AppError};

/// Payloads read per query, to bound memory use.
const PAYLOAD_BATCH: usize = 64;
/// Search candidates read per query.
const CANDIDATE_BATCH: u16 = 256;

/// The ref and commit of a push. Both are null for other events.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub(crate) struct PushSummary {
    /// The full name of the ref.
    #[serde(rename = "ref")]
    pub(crate) ref_name: Option<String>,
    /// The commit that the ref points to after the push. Null if the ref was deleted.
    pub(crate) commit: Option<String>,
}

impl PushSummary {
    pub(super) fn of(payload: &[u8]) -> Self {
        Push::parse(payload).summary()
    }

    /// The name of a branch, `tags/NAME` for a tag, or the full name of another ref.
    pub(crate) fn short_ref(&self) -> Option<&str> {
        let name = self.ref_name.as_deref()?;
        let tag = name.strip_prefix("refs/").filter(|rest| rest.starts_with("tags/"));
        name.strip_prefix("refs/heads/").or(tag).or(Some(name))
    }

    pub(crate) fn short_commit(&self) -> Option<&str> {
        self.commit.as_deref().map(|commit| commit.get(..7).unwrap_or(commit))
    }
}

/// Validates and normalizes a commit id or its prefix.
pub(crate) fn parse_commit(text: &str) -> Result<String, AppError> {
    if (7..=64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(AppError::invalid("A commit id has at least 7 hexadecimal digits, and at most 64."))
}

/// The pushes of a set of events.
pub(super) struct Pushes(HashMap<Uuid, Push>);

impl Pushes {
    pub(super) async fn load(app: &App, mut event_ids: Vec<Uuid>) -> Result<Self, AppError> {
        event_ids.sort_unstable();
        event_ids.dedup();
        let mut pushes = HashMap::new();
        for batch in event_ids.chunks(PAYLOAD_BATCH) {
            for (event_id, payload) in operate::event_payloads(&app.database, batch).await? {
                pushes.insert(event_id, Push::parse(&payload));
            }
        }
        Ok(Self(pushes))
    }

    pub(super) fn summary(&self, event_id: Uuid) -> PushSummary {
        self.0.get(&event_id).map(Push::summary).unwrap_or_default()
    }
}

/// Conditions on an event's payload.
pub(super) struct Search {
    commit: Option<String>,
    ref_name: Option<String>,
}

impl Search {
    pub(super) fn new(commit: Option<&str>, ref_name: Option<String>) -> Result<Self, AppError> {
        Ok(Self { commit: commit.map(parse_commit).transpose()?, ref_name })
    }

    /// Lists matching events. The database finds payloads that contain the text anywhere, and they are checked here.
    pub(super) async fn events(
        &self,
        app: &App,
        filter: EventFilter,
        mut after: Option<(Timestamp, Uuid)>,
    ) -> Result<Vec<Event>, AppError> {
        // A quote is the only character of a ref name that JSON escapes.
        let Some(text) = self.commit.as_ref().or(self.ref_name.as_ref()).map(|text| text.replace('"', "\\\"")) else {
            return Ok(operate::list_events_after(&app.database, &filter, after).await?);
        };
        let limit = usize::try_from(filter.limit).unwrap_or(0);
        let filter = EventFilter { payload_contains: Some(text.into_bytes()), limit: CANDIDATE_BATCH.into(), ..filter };
        let mut found = Vec::new();
        loop {
            let mut batch = operate::list_events_after(&app.database, &filter, after).await?;
            let is_last = batch.len() < usize::from(CANDIDATE_BATCH);
            after = batch.last().map(|event| (event.created_at, event.event_id));
            let Pushes(pushes) = Pushes::load(app, batch.iter().map(|event| event.event_id).collect()).await?;
            batch.retain(|event| pushes.get(&event.event_id).is_some_and(|push| self.matches(push)));
            found.append(&mut batch);
            if is_last || found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
        }
    }

    fn matches(&self, push: &Push) -> bool {
        let mut ids = push.head_commit.iter().chain(&push.commits).map(|commit| &commit.id).chain(&push.after);
        let has_ref = |name: &str| {
            let prefix = push.r#ref.as_deref().and_then(|full| full.strip_suffix(name));
            matches!(prefix, Some("" | "refs/" | "refs/heads/" | "refs/tags/"))
        };
        self.commit.as_ref().is_none_or(|commit| ids.any(|id| id.starts_with(commit)))
            && self.ref_name.as_deref().is_none_or(has_ref)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Push {
    r#ref: Option<String>,
    after: Option<String>,
    head_commit: Option<Commit>,
    commits: Vec<Commit>,
}

#[derive(Deserialize)]
struct Commit {
    id: String,
}

impl Push {
    fn parse(payload: &[u8]) -> Self {
        // serde would also read a struct from an array.
        let is_object = payload.trim_ascii_start().starts_with(b"{");
        serde_json::from_slice(payload).ok().filter(|_| is_object).unwrap_or_default()
    }

    fn summary(&self) -> PushSummary {
        // For an annotated tag, `after` is the tag object.
        let commit = self.head_commit.as_ref().map(|commit| &commit.id).or(self.after.as_ref());
        let commit = commit.filter(|id| self.r#ref.is_some() && id.bytes().any(|digit| digit != b'0'));
        PushSummary { ref_name: self.r#ref.clone(), commit: commit.cloned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_matches_fields_and_not_other_text() {
        let push = Push::parse(
            br#"{"ref":"refs/heads/fix/main","before":"aaaaaaa1","after":"bbbbbbb2","head_commit":{"id":"ccccccc3"},
                 "commits":[{"id":"ddddddd4","message":"fixes eeeeeee5"}]}"#,
        );
        let has_commit = |commit| Search::new(Some(commit), None).unwrap().matches(&push);
        assert_eq!(
            ["aaaaaaa", "BBBBBBB", "ccccccc3", "ddddddd", "eeeeeee"].map(has_commit),
            [false, true, true, true, false]
        );
        let has_ref = |name: &str| Search::new(None, Some(name.into())).unwrap().matches(&push);
        assert_eq!(["main", "fix/main", "refs/heads/fix/main"].map(has_ref), [false, true, true]);
        assert!(parse_commit("bbb").is_err() && parse_commit("zzzzzzzz").is_err());
    }

    #[test]
    fn deletions_and_other_events_have_no_commit() {
        let deleted = PushSummary::of(br#"{"ref":"refs/tags/v1","after":"00000000"}"#);
        assert_eq!((deleted.short_ref(), deleted.short_commit()), (Some("tags/v1"), None));
        for payload in [&b"\xff"[..], br#"["a","b"]"#, br#"{"after":"lunch"}"#] {
            assert_eq!(PushSummary::of(payload).commit, None);
        }
    }
}
