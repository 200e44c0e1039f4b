//! Validates the credential in a request about a forge connection: a token, or a GitHub App.

use surehook_core::model::forges::ForgeSettings;
use surehook_core::model::forges::remote::Transport;
use surehook_core::model::message::{Message, Setting};
use surehook_forge::{AppKey, Credential, Profile};

use super::UpdateForge;
use super::remotes::{RemoteAccess, merged};
use crate::AppError;

/// A key of 4,096 bits has about 3,300.
const KEY_BYTES_MAX: usize = 8192;

impl UpdateForge {
    /// The new credential, if the request has one. A key without an id belongs to the connection's present app.
    pub(super) fn credential(
        &self,
        settings: &ForgeSettings,
        present_app_id: Option<i64>,
    ) -> Result<Option<Credential>, AppError> {
        let has_app = self.app_id.is_some() || self.app_key.is_some();
        match &self.token {
            Some(_) if has_app => {
                Err(AppError::invalid("A connection takes either a token or a GitHub App.").about(Setting::Token))
            }
            Some(token) => token_of(token).map(Some),
            None if has_app => app_of(settings, self.app_id.or(present_app_id), self.app_key.as_deref()).map(Some),
            None => Ok(None),
        }
    }
}

fn token_of(token: &str) -> Result<Credential, AppError> {
    RemoteAccess { token: Some(token.to_owned()), ..RemoteAccess::default() }.check(Transport::Https)?;
    merged(Some(token), None).map(Credential::Token).ok_or_else(|| {
        AppError::invalid("The token is empty.").about(Setting::Token).hint("Create an access token in the forge.")
    })
}

fn app_of(settings: &ForgeSettings, app_id: Option<i64>, pem: Option<&str>) -> Result<Credential, AppError> {
    if !Profile::of(settings.kind).has_apps {
        let problem = format!("A {} connection cannot use a GitHub App.", settings.kind);
        return Err(AppError::invalid(problem).about(Setting::AppId).hint("Use an access token."));
    }
    let id_hint = "Its settings on GitHub show the number as \"App ID\".";
    let app_id = app_id.ok_or_else(|| missing(Setting::AppId, "The app's id is missing").hint(id_hint))?;
    if app_id <= 0 {
        return Err(AppError::invalid("The app's id must be positive.").about(Setting::AppId).hint(id_hint));
    }
    let key_hint = "Generate one in the app's settings on GitHub.";
    let pem: String =
        merged(pem, None).ok_or_else(|| missing(Setting::AppKey, "The app's private key is missing").hint(key_hint))?;
    let invalid = |reason: &str| {
        AppError::invalid(format!("Invalid private key: {reason}.")).about(Setting::AppKey).hint(key_hint)
    };
    if pem.len() > KEY_BYTES_MAX || pem.contains('\0') {
        return Err(invalid(&format!("expected text of up to {KEY_BYTES_MAX} bytes")));
    }
    let key = AppKey { app_id, pem: pem.into() };
    key.check().map_err(invalid)?;
    Ok(Credential::App(key))
}

fn missing(setting: Setting, problem: &str) -> AppError {
    let flag = Message::command_line_only(format!("; pass {}", setting.flag()));
    AppError::missing(setting, Message::from(problem).then(flag).then("."))
}
