//! Authenticates as a GitHub App: finds its installation, and renews that installation's token.
//!
//! Each process keeps its own token, in memory. A new token does not revoke the earlier ones.

use std::time::{Duration, Instant};

use http::{Method, Response, StatusCode};
use jiff::{SignedDuration, Timestamp};
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::ForgeError;
use surehook_core::model::message::{Message, Part, Setting};

use super::response::{Content, reason};
use super::{Api, Call, text};
use crate::rate_limit::Allowance;
use crate::shorten::TEXT_BYTES_MAX;
use crate::{AppKey, Client, Credential, line, time};

const TOKEN_LIFETIME: SignedDuration = SignedDuration::from_hours(1);
/// GitHub can refuse a new token for five seconds, until all its servers know it. Its times are whole seconds.
const REPLICATION_TIME: SignedDuration = SignedDuration::from_secs(6);
/// A token is renewed this long before its end, so that it outlasts the start of a fetch.
const RENEWAL_MARGIN: SignedDuration = SignedDuration::from_mins(10);
/// Git's refusal may concern only one repository, so a new token is not tried for each of them.
const GIT_RENEWAL_EVERY: Duration = Duration::from_secs(60);

/// What a process knows of an app's installation. It stays locked during a renewal.
#[derive(Default)]
pub(super) struct Installation {
    token: Option<InstallationToken>,
    /// The last failed renewal, and when it ended.
    failure: Option<(ForgeError, Instant)>,
    /// When Git's refusal last caused a renewal.
    git_refusal_at: Option<Instant>,
    /// When [`Api::review_installation`] last read it.
    reviewed_at: Option<Instant>,
}

#[derive(Clone)]
struct InstallationToken {
    secret: SecretString,
    /// By the forge's clock.
    expires_at: Timestamp,
    /// Until then, a refusal says nothing about the token. By the forge's clock.
    replicated_at: Timestamp,
    can_read_pull_requests: bool,
    /// Those of the installation when the token was requested.
    permissions: Value,
    is_for_user: bool,
}

impl Client {
    /// The password for Git. That of an app is renewed if it is about to expire.
    pub async fn git_token(&self) -> Result<SecretString, ForgeError> {
        match &self.api.credential {
            Credential::Token(token) => Ok(token.clone()),
            Credential::App(key) => Ok(Box::pin(self.api.installation_token(key)).await?.secret),
        }
    }

    /// The password for another attempt, after the forge has refused this one to Git. `None` if none can succeed.
    /// For a token that is too new, it waits a few seconds and returns the same one.
    pub async fn replace_git_token(&self, refused: &SecretString) -> Result<Option<SecretString>, ForgeError> {
        let current = self.api.installation.lock().await.token.clone();
        if let Some(token) = current.filter(|token| token.secret.expose_secret() == refused.expose_secret())
            && let Some(wait) = token.replication_wait(self.api.now())
        {
            tokio::time::sleep(wait).await;
            return Ok(Some(token.secret));
        }
        let mut installation = self.api.installation.lock().await;
        let may_renew = installation.git_refusal_at.is_none_or(|at| at.elapsed() >= GIT_RENEWAL_EVERY);
        if may_renew && installation.discard(refused) {
            installation.git_refusal_at = Some(Instant::now());
        }
        drop(installation);
        Ok(Some(self.git_token().await?).filter(|token| token.expose_secret() != refused.expose_secret()))
    }
}

impl Installation {
    /// Returns false if the token has already been replaced.
    fn discard(&mut self, refused: &SecretString) -> bool {
        self.token.take_if(|token| token.secret.expose_secret() == refused.expose_secret()).is_some()
    }
}

impl InstallationToken {
    /// `None` if all of the forge's servers know the token by now.
    fn replication_wait(&self, now: Timestamp) -> Option<Duration> {
        let wait = self.replicated_at.duration_since(now).min(REPLICATION_TIME);
        wait.is_positive().then(|| wait.unsigned_abs())
    }

    /// Whether a server that does not know the token yet can have sent this response.
    fn may_be_unknown(&self, route: &str, response: &Response<Content>) -> bool {
        match response.status() {
            StatusCode::UNAUTHORIZED => true,
            StatusCode::FORBIDDEN => is_inaccessible(response),
            // Each listing of a user's repositories first tries the route for organizations.
            StatusCode::NOT_FOUND => !(self.is_for_user && route.starts_with("/orgs/")),
            _ => false,
        }
    }
}

impl Api {
    /// Reads the app's installation, and discards a token that has outdated permissions.
    /// `None` without an app, and if it was read within `age_max`.
    pub(crate) async fn review_installation(&self, age_max: Duration) -> Result<Option<Value>, ForgeError> {
        let Credential::App(key) = &self.credential else { return Ok(None) };
        if self.installation.lock().await.reviewed_at.is_some_and(|at| at.elapsed() < age_max) {
            return Ok(None);
        }
        let found = Box::pin(self.find_installation(key)).await?;
        let mut installation = self.installation.lock().await;
        installation.reviewed_at = Some(Instant::now());
        installation.token.take_if(|token| token.permissions != found["permissions"]);
        Ok(Some(found))
    }

    /// Sends a request with the JWT or the installation's token, whichever its route takes.
    pub(super) async fn exchange_as_app(&self, key: &AppKey, call: Call<'_>) -> Result<Response<Content>, ForgeError> {
        let allowance = Allowance::of(call.route);
        if allowance == Allowance::App {
            return self.exchange_with_jwt(key, call).await;
        }
        let token = self.installation_token(key).await?;
        // A search would succeed, and omit the pull requests of private repositories.
        if allowance == Allowance::Search && !token.can_read_pull_requests {
            return Err(missing_permission("pull_requests=read", "a search needs it", Cause::Http(403)));
        }
        let response = self.exchange_with_token(call, &token).await?;
        if response.status() != StatusCode::UNAUTHORIZED && !is_suspended(&response) {
            return Ok(response);
        }
        self.installation.lock().await.discard(&token.secret);
        let token = self.installation_token(key).await?;
        self.exchange_with_token(call, &token).await
    }

    /// Repeats a request that may have come too early for its token. A newer token would be refused as well.
    async fn exchange_with_token(
        &self,
        call: Call<'_>,
        token: &InstallationToken,
    ) -> Result<Response<Content>, ForgeError> {
        let response = self.transmit(call, &token.secret).await?;
        match token.replication_wait(self.now()) {
            Some(wait) if token.may_be_unknown(call.route, &response) => {
                drop(response);
                tokio::time::sleep(wait).await;
                self.transmit(call, &token.secret).await
            }
            _ => Ok(response),
        }
    }

    async fn installation_token(&self, key: &AppKey) -> Result<InstallationToken, ForgeError> {
        let asked_at = Instant::now();
        let mut installation = self.installation.lock().await;
        let lasts = |token: &InstallationToken, margin| token.expires_at.duration_since(self.now()) > margin;
        if let Some(token) = installation.token.as_ref().filter(|token| lasts(token, RENEWAL_MARGIN)) {
            return Ok(token.clone());
        }
        // The requests that have waited for a renewal share its failure, instead of repeating it one after the other.
        let error = match installation.failure.clone().filter(|(_, ended_at)| *ended_at > asked_at) {
            Some((error, _)) => error,
            None => match Box::pin(self.request_token(key)).await {
                Ok(token) => return Ok(installation.token.insert(token).clone()),
                Err(error) => installation.failure.insert((error, Instant::now())).0.clone(),
            },
        };
        // A failed renewal interrupts nothing while the old token is still valid.
        installation.token.clone().filter(|token| lasts(token, SignedDuration::ZERO)).ok_or(error)
    }

    /// Explains a 404 from a route of the installation.
    fn not_installed(&self, error: ForgeError) -> ForgeError {
        let org = &self.org;
        match error {
            ForgeError::NotFound(failure) => rejected(
                format!("the app is not installed in {org} at {}; install it, or check the name", self.base),
                &failure.to_string(),
            ),
            error => error,
        }
    }

    async fn find_installation(&self, key: &AppKey) -> Result<Value, ForgeError> {
        let org = &self.org;
        let found = match self.call_with_jwt(key, &Method::GET, &format!("/orgs/{org}/installation")).await {
            Err(ForgeError::NotFound(_)) => {
                self.call_with_jwt(key, &Method::GET, &format!("/users/{org}/installation")).await
            }
            found => found,
        };
        let found = found.map_err(|error| self.not_installed(error))?;
        if !found["id"].is_i64() {
            return Err(ForgeError::invalid("the response about the app's installation has no id"));
        }
        Ok(found)
    }

    /// The installation is looked up each time, because an app that was installed again has a new one.
    async fn request_token(&self, key: &AppKey) -> Result<InstallationToken, ForgeError> {
        let installation = self.find_installation(key).await?;
        let route = format!("/app/installations/{}/access_tokens", installation["id"]);
        let issued = self.call_with_jwt(key, &Method::POST, &route).await.map_err(|error| self.not_installed(error))?;
        let Some((secret, expires_at)) = line(&issued["token"]).zip(time(&issued["expires_at"])) else {
            return Err(ForgeError::invalid(format!("{route} did not return a token with its expiry")));
        };
        let permissions = &issued["permissions"];
        // Listings would succeed, and the fetch of each private repository would fail.
        if permissions["contents"].is_null() {
            return Err(missing_permission("contents=read", "Git needs it", Cause::CredentialsRejected));
        }
        let issued_at = expires_at.checked_sub(TOKEN_LIFETIME).unwrap_or(expires_at).min(self.now());
        Ok(InstallationToken {
            secret: secret.into(),
            expires_at,
            replicated_at: issued_at.checked_add(REPLICATION_TIME).unwrap_or(issued_at),
            can_read_pull_requests: !permissions["pull_requests"].is_null(),
            permissions: installation["permissions"].clone(),
            is_for_user: installation["target_type"] == "User",
        })
    }

    /// Returns null for a body that is not JSON.
    async fn call_with_jwt(&self, key: &AppKey, method: &Method, route: &str) -> Result<Value, ForgeError> {
        let call = Call { method, route, etag: None, text_bytes_max: TEXT_BYTES_MAX };
        let response = self.check(call, self.exchange_with_jwt(key, call).await?).await?;
        Ok(serde_json::from_slice(&response.body().shortened.json).unwrap_or_default())
    }

    /// Fails if the forge refuses the app itself.
    async fn exchange_with_jwt(&self, key: &AppKey, call: Call<'_>) -> Result<Response<Content>, ForgeError> {
        let mut response = self.transmit(call, &self.jwt(key)?).await?;
        if is_mistimed(&response) {
            // That response has shown the forge's clock, which dates the next JWT.
            response = self.transmit(call, &self.jwt(key)?).await?;
        }
        if !response.status().is_client_error() {
            return Ok(response);
        }
        let app_id = key.app_id;
        let failure = call.failure(&response);
        if is_mistimed(&response) {
            let problem = "the forge rejected the time of the app's request; check the clocks of the forge, of any \
                           proxy before it, and of this machine";
            Err(rejected(problem, &failure))
        } else if is_suspended(&response) {
            Err(rejected(format!("the app's installation in {} is suspended; unsuspend it", self.org), &failure))
        } else if says(&response, "Integration not found") {
            let problem = format!("the forge has no app with the id {app_id}");
            Err(ForgeError::Rejected(refusal(problem, &failure).about(Setting::AppId)))
        } else if response.status() == StatusCode::UNAUTHORIZED {
            let problem = format!("the private key was revoked, or is not one of the app {app_id}; generate a new one");
            Err(ForgeError::Rejected(refusal(problem, &failure).about(Setting::AppKey)))
        } else {
            Ok(response)
        }
    }

    fn jwt(&self, key: &AppKey) -> Result<SecretString, ForgeError> {
        key.jwt(self.now()).map_err(|reason| rejected("the app's private key is invalid", reason))
    }

    /// The forge's time, or this machine's until the forge has responded.
    #[expect(clippy::disallowed_methods, reason = "the forge checks the age of a JWT")]
    fn now(&self) -> Timestamp {
        self.clock().unwrap_or_else(Timestamp::now)
    }
}

/// The error for a response that refuses a route to an app. `failure` describes the response.
pub(super) fn permission_error(response: &Response<Content>, failure: &str) -> Option<ForgeError> {
    let accepted = text(response.headers(), "x-accepted-github-permissions").filter(|names| !names.is_empty());
    is_inaccessible(response)
        .then(|| missing_permission(accepted.unwrap_or("for this request"), failure, Cause::Http(403)))
}

fn missing_permission(name: &str, details: &str, cause: Cause) -> ForgeError {
    let text =
        format!("the app lacks the permission {name:.100}; add it to the app, and accept it in the installation");
    ForgeError::Rejected(Message::from(text).then(Part::Evidence(details.to_owned())).because(cause))
}

fn rejected(problem: impl AsRef<str>, details: &str) -> ForgeError {
    ForgeError::Rejected(refusal(problem, details))
}

/// Its cause holds the connection's polls, as a revoked token does.
fn refusal(problem: impl AsRef<str>, details: &str) -> Message {
    Message::from(problem.as_ref()).then(Part::Evidence(details.to_owned())).because(Cause::CredentialsRejected)
}

fn is_inaccessible(response: &Response<Content>) -> bool {
    response.status() == StatusCode::FORBIDDEN && says(response, "not accessible by integration")
}

fn is_suspended(response: &Response<Content>) -> bool {
    response.status() == StatusCode::FORBIDDEN && says(response, "suspended")
}

/// GitHub names the claim that it rejects.
fn is_mistimed(response: &Response<Content>) -> bool {
    response.status() == StatusCode::UNAUTHORIZED && (says(response, "('exp')") || says(response, "('iat')"))
}

fn says(response: &Response<Content>, words: &str) -> bool {
    reason(response).contains(words)
}
