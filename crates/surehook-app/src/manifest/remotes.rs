//! Followed repositories in a manifest. Those of a forge connection belong to it, and are left out.

use secrecy::{ExposeSecret as _, SecretString};
use serde_json::json;
use surehook_core::message;
use surehook_core::model::forges::remote::{RemoteSettings, Transport};
use surehook_core::model::message::Warning;
use surehook_runtime::admission;
use surehook_store::forges::remotes::secrets::{self, SecretKind};
use surehook_store::forges::remotes::{self as rows, Remote};
use surehook_store::manifest;

use super::plan::{Plan, Step};
use super::repositories::require_unused;
use super::values::{Values, members, public_certificates, request, take, take_required};
use super::{Action, Kind, ResourceChange, SettingDifference};
use crate::forges::remotes::{self, DEFAULT_INTERVAL_S, FollowRemote, UpdateRemote};
use crate::{App, AppError};

pub(super) fn defaults() -> Values {
    members(json!({
        "url": null, "interval_s": DEFAULT_INTERVAL_S, "allow_private": false,
        "token": "", "username": "", "ca_certificates": "", "ssh_key": "", "known_hosts": "",
    }))
}

fn describe(settings: RemoteSettings, credential: Option<SecretString>) -> Values {
    let RemoteSettings { url, username, known_hosts, ca_certificates, allow_private, interval_s, paused: _ } = settings;
    let credential_key = if url.transport() == Transport::Ssh { "ssh_key" } else { "token" };
    members(json!({
        "url": url.as_str(), "interval_s": interval_s, "allow_private": allow_private,
        "username": username, "ca_certificates": public_certificates(ca_certificates.as_deref()), "known_hosts": known_hosts,
        credential_key: credential.as_ref().map(SecretString::expose_secret),
    }))
}

pub(super) async fn read(app: &App) -> Result<Vec<(String, Values)>, AppError> {
    let session = app.database.session().await?;
    let mut all = Vec::new();
    let of_forges = manifest::mirrors_of_forges(&session).await?;
    for listed in admission::transient(rows::page(&session, false, "", i64::MAX)).await? {
        let id = listed.repository.repository_id;
        if of_forges.contains(&id) {
            continue;
        }
        let Some(Remote { repository, settings, .. }) = rows::find(&session, id).await? else { continue };
        let credential = secrets::read(&session, id, SecretKind::Credential).await?;
        all.push((repository.name, describe(settings, credential)));
    }
    Ok(all)
}

/// Unlike a command, a manifest means the same locally and through the API, so `allow_private` is always explicit.
fn follow_request(name: &str, mut values: Values) -> Result<FollowRemote, AppError> {
    let url = take_required(&mut values, "url")?;
    let interval_s = take(&mut values, "interval_s")?;
    values.entry("allow_private".into()).or_insert(false.into());
    Ok(FollowRemote { url, name: Some(name.into()), interval_s, send_existing: false, access: request(&values)? })
}

pub(super) async fn check(
    app: &App,
    name: &str,
    values: Values,
    stored: Option<&Values>,
    plan: &Plan,
) -> Result<Values, AppError> {
    let (settings, credential) = follow_request(name, values)?.resolve(app)?;
    if stored.is_none() {
        require_unused(app, name).await?;
    }
    let wanted = describe(settings.clone(), credential.clone());
    if !plan.is_offline && Kind::Remote.needs_probe(stored, &wanted) {
        remotes::probe(app, &settings, credential.as_ref()).await?;
    }
    Ok(wanted)
}

pub(super) async fn save(app: &App, step: &Step, change: &mut ResourceChange) -> Result<Vec<Warning>, AppError> {
    let name = &step.entry.name;
    if step.stored.is_none() {
        let followed = remotes::follow(app, follow_request(name, step.wanted.clone())?).await?;
        change.hook_url = Some(followed.value.remote.hook_url);
        change.hook_secret = followed.value.hook_secret;
        return Ok(followed.warnings);
    }
    let mut changes = step.changes();
    let interval_s = take(&mut changes, "interval_s")?;
    let mut update = UpdateRemote { interval_s, ..UpdateRemote::default() };
    if !changes.is_empty() {
        // Another server discards the stored access settings, so all are given.
        let mut values = defaults();
        values.extend(step.wanted.clone());
        let FollowRemote { url, access, .. } = follow_request(name, values)?;
        update.url = Some(url);
        update.access = access;
    }
    Ok(remotes::update(app, name, update).await?.warnings)
}

/// Unfollows a remote. If this server cannot get its mirror, pauses it instead: a dead upstream must not fail every apply.
pub(super) async fn remove(
    app: &App,
    name: &str,
    change: &mut Option<ResourceChange>,
) -> Result<Vec<Warning>, AppError> {
    let Err(obstacle) = remotes::obtain_mirror(app, name).await? else {
        return Ok(remotes::unfollow(app, name).await?.warnings);
    };
    *change = None;
    if !remotes::show(app, name).await?.paused {
        remotes::update(app, name, UpdateRemote { paused: Some(true), ..UpdateRemote::default() }).await?;
        let settings =
            vec![SettingDifference { key: "paused".into(), old: None, new: Some("true".into()), reference: None }];
        *change = Some(ResourceChange { settings, ..ResourceChange::new(Kind::Remote, name.into(), Action::Update) });
    }
    Ok(vec![message!["It is paused instead of removed. ", obstacle.with_hint()].into()])
}
