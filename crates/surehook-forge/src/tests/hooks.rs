//! Every dialect reads the webhooks of its mock.

use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::json;
use surehook_core::model::forges::ForgeKind;
use surehook_testkit::forge::{Dialect, MockForge};
use surehook_testkit::receiver::Receiver;

use super::SHA;
use crate::Profile;
use crate::hooks::{Change, HookError, PushHook, PushedBranch, Pusher, ReceivedHook, SiteHeaders, event_name};

pub(super) const APP: &str = "acme/app";

/// A mock with the repository [`APP`], and the receiver of its webhooks.
pub(super) struct HookSite {
    pub(super) kind: ForgeKind,
    pub(super) forge: MockForge,
    pub(super) id: i64,
    receiver: Receiver,
}

/// A request of the mock.
pub(super) struct SentHook {
    kind: ForgeKind,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl HookSite {
    pub(super) async fn start(dialect: Dialect) -> Self {
        let forge = MockForge::start(dialect).await;
        let receiver = Receiver::accepting().await;
        forge.set_hook(&receiver.url("/hook"), "secret");
        Self { kind: dialect.name().parse().unwrap(), id: forge.create(APP), forge, receiver }
    }

    pub(super) fn last_hook(&self) -> SentHook {
        let request = self.receiver.requests().pop().unwrap();
        let mut headers = HeaderMap::new();
        for (name, value) in &request.headers {
            headers.append(HeaderName::from_bytes(name).unwrap(), HeaderValue::from_bytes(value).unwrap());
        }
        SentHook { kind: self.kind, headers, body: request.body.to_vec() }
    }
}

impl SentHook {
    pub(super) fn read(&self) -> ReceivedHook<'_> {
        ReceivedHook::read(self.kind, &self.headers, &self.body).unwrap()
    }
}

#[tokio::test]
async fn a_push_names_its_repository_its_ref_and_its_account() {
    for dialect in Dialect::ALL {
        let site = HookSite::start(dialect).await;
        let after = "b".repeat(40);
        for (ref_name, branch) in [
            ("refs/heads/main", Some(PushedBranch::Default)),
            ("refs/heads/topic", Some(PushedBranch::Other)),
            ("refs/tags/v1", None),
        ] {
            site.forge.send_push_hook(APP, ref_name, SHA, &after).await;
            let sent = site.last_hook();
            let hook = sent.read();
            assert!(hook.is_ref_update() && !hook.can_change_listing && hook.pull.is_none(), "{dialect:?}");
            let expected = PushHook {
                ref_name: Some(ref_name.into()),
                before: Some(SHA.into()),
                after: Some(after.clone()),
                pusher: Some(Pusher { name: "ada".into(), account_id: Some(1), email: Some("ada@example.com".into()) }),
                branch,
            };
            assert_eq!(hook.push, Some(expected), "{dialect:?}");
            let subject = hook.subject.unwrap();
            assert_eq!((subject.id, subject.full_name.as_deref()), (Some(site.id), Some(APP)), "{dialect:?}");
            assert_eq!(subject.change, None, "{dialect:?}");
        }
    }
}

#[tokio::test]
async fn a_deletion_names_its_repository_and_keeps_its_id_in_a_redelivery() {
    for dialect in Dialect::ALL {
        let site = HookSite::start(dialect).await;
        let delivery = site.forge.send_deletion_hook(APP).await;
        site.forge.resend(&delivery).await;
        let sent = site.last_hook();
        let hook = sent.read();
        assert!(hook.can_change_listing && !hook.is_ref_update(), "{dialect:?}");
        assert_eq!(hook.delivery_id, Some(delivery.guid.as_str()), "{dialect:?}");
        let subject = hook.subject.unwrap();
        assert_eq!((subject.id, subject.change), (Some(site.id), Some(Change::Deleted)), "{dialect:?}");
    }
}

#[tokio::test]
async fn a_form_is_read_like_json_and_anything_else_is_an_error() {
    for dialect in Dialect::ALL {
        let site = HookSite::start(dialect).await;
        site.forge.send_push_hook(APP, "refs/heads/a+b", SHA, SHA).await;
        let sent = site.last_hook();
        let value: String = url::form_urlencoded::byte_serialize(&sent.body).collect();
        let form = ReceivedHook::read(site.kind, &sent.headers, format!("payload={value}").as_bytes()).unwrap();
        assert_eq!(form.push, sent.read().push, "{dialect:?}");

        for body in ["", "not JSON", "payload=%7B", r#"{"repository": 7}"#] {
            let error = ReceivedHook::read(site.kind, &sent.headers, body.as_bytes()).err();
            assert!(matches!(error, Some(HookError::InvalidBody(_))), "{dialect:?} {body}: {error:?}");
        }
        let error = ReceivedHook::read(site.kind, &HeaderMap::new(), &sent.body).err();
        assert!(matches!(error, Some(HookError::NoEventHeader)), "{dialect:?}: {error:?}");
        assert!(ReceivedHook::read(site.kind, &sent.headers, b"{}").unwrap().subject.is_none(), "{dialect:?}");
    }
}

#[test]
fn forgejos_creations_and_deletions_have_full_ref_names() {
    for (event, ref_type, name, expected) in [
        ("create", "branch", "refs/heads/topic", "refs/heads/topic"),
        ("delete", "branch", "refs/heads/topic", "refs/heads/topic"),
        ("create", "tag", "refs/tags/v1", "refs/tags/v1"),
        ("delete", "tag", "refs/tags/v1", "refs/tags/v1"),
        ("create", "branch", "refs/heads/refs/heads/topic", "refs/heads/refs/heads/topic"),
        // A webhook of the type Gitea has short names.
        ("create", "branch", "topic", "refs/heads/topic"),
        ("create", "branch", "refs/tags/v1", "refs/heads/refs/tags/v1"),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert("x-forgejo-event", HeaderValue::from_static(event));
        let repository = json!({ "id": 7, "full_name": APP, "default_branch": "main" });
        let body = json!({ "ref": name, "ref_type": ref_type, "sha": SHA, "repository": repository }).to_string();
        let push = ReceivedHook::read(ForgeKind::Gitea, &headers, body.as_bytes()).unwrap().push.unwrap();
        assert_eq!((push.ref_name.as_deref(), push.branch), (Some(expected), None), "{event} {body}");
    }
}

#[test]
fn every_relayed_event_can_be_selected_by_its_name() {
    for kind in ForgeKind::ALL {
        let hooks = &Profile::of(kind).hooks;
        assert_eq!(event_name(kind, "Pull-Request"), hooks.pull_request_event);
        assert!(hooks.relayed_events().any(|name| name == hooks.pull_request_event), "{kind}");
        for name in hooks.relayed_events() {
            assert_eq!(event_name(kind, name), name);
        }
    }
}

#[tokio::test]
async fn the_site_headers_are_those_that_the_forge_sent() {
    for dialect in Dialect::ALL {
        let site = HookSite::start(dialect).await;
        site.forge.send_deletion_hook(APP).await;
        let sent = site.last_hook();
        let headers = sent.read().site_headers.unwrap_or_default();
        assert_eq!(!headers.is_empty(), Profile::of(site.kind).hooks.has_site_headers, "{dialect:?}");
        for (name, value) in headers {
            assert_eq!(sent.headers[name.as_str()], value.as_str(), "{dialect:?}");
        }
    }
}

#[test]
fn githubs_host_is_taken_from_the_signed_body() {
    let read = |host: Option<&str>, version: Option<&str>, html_url: Option<&str>| {
        let mut headers = HeaderMap::new();
        headers.insert("x-github-event", HeaderValue::from_static("issues"));
        for (name, value) in [("x-github-enterprise-host", host), ("x-github-enterprise-version", version)] {
            if let Some(value) = value {
                headers.insert(name, value.parse().unwrap());
            }
        }
        let body = json!({ "repository": { "html_url": html_url } }).to_string();
        ReceivedHook::read(ForgeKind::Github, &headers, body.as_bytes()).unwrap().site_headers
    };
    let url = Some("https://git.example.com:8443/acme/app");
    let only_host = SiteHeaders::from([("X-GitHub-Enterprise-Host".into(), "git.example.com".into())]);
    assert_eq!(read(Some("other.example.com"), None, url), Some(only_host.clone()));
    assert_eq!(read(Some("git.example.com"), Some(&"3".repeat(65)), url), Some(only_host));
    assert_eq!(read(None, None, Some("https://github.com/acme/app")), Some(SiteHeaders::new()));
    assert_eq!(read(Some("other.example.com"), Some("3.19.0"), None), None);
}
