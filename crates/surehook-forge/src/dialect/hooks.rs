//! The parts of a webhook that each dialect finds in its own way. Pure.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// These are sent after a fetch. GitLab's system hooks include pushes.
pub const REF_EVENTS: [&str; 5] = ["push", "tag_push", "create", "delete", "system"];

/// The headers by which a forge names its installation in each webhook, such as `X-GitHub-Enterprise-Host`.
pub type SiteHeaders = BTreeMap<String, String>;

/// The repository that a webhook is about.
#[derive(Default, Deserialize)]
pub struct Subject {
    /// The forge's id.
    pub id: Option<i64>,
    /// With its owner.
    #[serde(alias = "path_with_namespace")]
    pub full_name: Option<String>,
    pub(crate) web_url: Option<String>,
    pub(crate) html_url: Option<Box<RawValue>>,
    pub(crate) created_at: Option<Box<RawValue>>,
    /// `None` for the events that change none of these.
    #[serde(skip)]
    pub change: Option<Change>,
}

/// A change to a repository that a listing or a fetch cannot always recognize.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    /// The repository itself was deleted.
    Deleted,
    /// With its new full name.
    Transferred(String),
}

/// The fields of a body that can name a repository, or a change to it.
#[derive(Deserialize)]
pub(crate) struct SubjectFields<'a> {
    pub(crate) repository: Option<Subject>,
    pub(crate) forkee: Option<Subject>,
    pub(crate) project: Option<Subject>,
    pub(crate) project_id: Option<i64>,
    // These can have any type and size, so they are decoded only if they are strings.
    #[serde(borrow)]
    pub(crate) action: Option<&'a RawValue>,
    pub(crate) event_name: Option<&'a RawValue>,
    pub(crate) path_with_namespace: Option<&'a RawValue>,
}

impl Subject {
    /// GitHub's pushes have it in seconds, and its other events and Gitea's as text. GitLab's do not have it.
    pub fn created_at(&self) -> Option<Timestamp> {
        let json = self.created_at.as_ref()?.get();
        match json.parse() {
            Ok(seconds) => Timestamp::from_second(seconds).ok(),
            Err(_) => serde_json::from_str::<String>(json).ok()?.parse().ok(),
        }
    }

    /// The forge's address, if the body has the field `web_url`.
    pub fn site_url(&self) -> Option<&str> {
        let url = self.web_url.as_deref()?.strip_suffix(self.full_name.as_deref()?)?.strip_suffix('/')?;
        url.bytes().all(|byte| byte.is_ascii_graphic()).then_some(url)
    }
}

/// `None` unless the value is a string.
pub(crate) fn raw_text(value: Option<&RawValue>) -> Option<String> {
    serde_json::from_str(value?.get()).ok()
}

/// Where a body has the account.
pub(crate) struct PusherFields<'a> {
    pub(crate) login: &'a Value,
    pub(crate) id: &'a Value,
    pub(crate) email: &'a Value,
}
