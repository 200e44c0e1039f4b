//! The mock's GitHub App: its JWT, its installation, the tokens that it issues and the routes that they can call.
//!
//! The routes, the lifetimes and the permissions are from GitHub's OpenAPI description (`enabledForGitHubApps`) and its
//! guides to authenticating as an app. Each message names the report that quotes it.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use ring::signature::{RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use serde_json::{Map, Value, json};

use super::api::{self, Call, Reply};
use super::{MockForge, State};

/// The id of the mock's app.
pub const APP_ID: i64 = 4242;
/// The private key that a newly installed app has, in the format that GitHub generates.
pub const APP_KEY: &str = include_str!("fixtures/app-key-pkcs1.pem");
/// Another private key, as PKCS #8.
pub const OTHER_APP_KEY: &str = include_str!("fixtures/app-key-pkcs8.pem");

const TOKEN_LIFETIME: SignedDuration = SignedDuration::from_hours(1);
/// GitHub can refuse a new token for this long (octokit/auth-app.js#589).
const REPLICATION_TIME: SignedDuration = SignedDuration::from_secs(5);
/// Tokens are issued with this age, so that a test does not wait for their replication unless it asks to.
const TOKEN_AGE: SignedDuration = SignedDuration::from_secs(10);
const JWT_LIFETIME_MAX_S: i64 = 600;
/// A real token can have more than 500 characters.
const TOKEN_CHARS: usize = 520;
/// Quoted in octokit/octokit.rb#1307.
const SUSPENDED: &str = "This installation has been suspended";
const INACCESSIBLE: &str = "Resource not accessible by integration";
const UNDECODABLE: &str = "A JSON web token could not be decoded";

/// The state of the app's installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Installation {
    /// After a removal, it is a new installation with another id.
    Active,
    /// It is still listed, and gets no tokens (ossf/allstar#314).
    Suspended,
    /// Its tokens are revoked.
    Removed,
}

pub(super) struct App {
    /// PKCS #1.
    public_key: Vec<u8>,
    owner: String,
    installation: Installation,
    installation_id: i64,
    permissions: Vec<&'static str>,
    events: Vec<&'static str>,
    repository_selection: &'static str,
    /// The API's status for a token that has not replicated.
    new_token_status: Option<u16>,
    tokens: Vec<IssuedToken>,
    jwt_clock_offset: SignedDuration,
}

struct IssuedToken {
    secret: String,
    replicated_at: Timestamp,
    expires_at: Timestamp,
    permissions: Vec<&'static str>,
}

impl MockForge {
    /// Installs the app [`APP_ID`] with [`APP_KEY`] in an organization or a user's account. It can read contents, pull
    /// requests, statuses, checks and actions, and the mock's webhook becomes its own. The personal token keeps working.
    pub fn install_app(&self, owner: &str) {
        let mut state = self.state.lock();
        state.hook_source = "integration";
        state.app = Some(App {
            public_key: public_key_of(APP_KEY),
            owner: owner.into(),
            installation: Installation::Active,
            installation_id: 1,
            permissions: vec!["contents", "pull_requests", "statuses", "checks", "actions"],
            events: vec!["push", "create", "delete", "repository", "pull_request", "release", "status", "check_run"],
            repository_selection: "all",
            new_token_status: None,
            tokens: Vec::new(),
            jwt_clock_offset: SignedDuration::ZERO,
        });
    }

    /// Accepts only the JWTs of this private key from now on, which revokes the previous one. Tokens remain valid.
    pub fn set_app_key(&self, pem: &str) {
        self.change_app(|app| app.public_key = public_key_of(pem));
    }

    /// Suspends, removes or restores the installation.
    pub fn set_installation(&self, installation: Installation) {
        if installation == Installation::Removed {
            self.revoke_app_tokens();
            self.change_app(|app| app.installation_id += 1);
        }
        self.change_app(|app| app.installation = installation);
    }

    /// Sets what the tokens that are issued from now on can read.
    pub fn set_app_permissions(&self, permissions: &[&'static str]) {
        self.change_app(|app| app.permissions = permissions.to_vec());
    }

    /// Sets the events that the installation lists. A test can still send any webhook.
    pub fn set_app_events(&self, events: &[&'static str]) {
        self.change_app(|app| app.events = events.to_vec());
    }

    /// Sets what the installation says of its repositories: `all` or `selected`. It hides none.
    pub fn set_repository_selection(&self, selection: &'static str) {
        self.change_app(|app| app.repository_selection = selection);
    }

    /// Lets the API refuse each further token with this status for its first five seconds.
    pub fn refuse_new_app_tokens(&self, status: u16) {
        self.change_app(|app| app.new_token_status = Some(status));
    }

    /// Ends every token that the app has obtained so far.
    pub fn revoke_app_tokens(&self) {
        self.change_app(|app| app.tokens.iter_mut().for_each(|token| token.expires_at = Timestamp::UNIX_EPOCH));
    }

    /// Checks JWTs by a clock that differs from the one in `Date`, as if a proxy wrote that header.
    pub fn set_jwt_clock_offset(&self, offset: SignedDuration) {
        self.change_app(|app| app.jwt_clock_offset = offset);
    }

    /// The number of tokens that the app has obtained.
    pub fn app_tokens_issued(&self) -> usize {
        self.state.lock().app.as_ref().map_or(0, |app| app.tokens.len())
    }

    fn change_app(&self, change: impl FnOnce(&mut App)) {
        change(self.state.lock().app.as_mut().expect("install_app was called"));
    }
}

/// Responds to a request of the API that does not carry the personal token.
pub(super) fn respond(shared: &Arc<Mutex<State>>, state: &mut State, call: &Call<'_>, route: &str) -> Reply {
    let segments = Vec::from_iter(route.split('/').skip(1));
    let Some(app) = &state.app else { return Reply::error(401, "Bad credentials") };
    if matches!(segments[..], ["app", ..] | ["orgs" | "users", _, "installation"]) {
        return match app.verify_jwt(call, state.now()) {
            Ok(()) => respond_to_app(shared, state, call, &segments).unwrap_or_else(|| Reply::error(404, "Not Found")),
            Err(refusal) => refusal,
        };
    }
    let Some(token) = app.token_of(call, state.now()) else { return Reply::error(401, "Bad credentials") };
    if app.installation == Installation::Suspended {
        return Reply::error(403, SUSPENDED);
    }
    if let Some(status) = app.new_token_status.filter(|_| state.now() < token.replicated_at) {
        return Reply::error(status, INACCESSIBLE);
    }
    if let Some(refusal) = token.refusal(&segments) {
        return refusal;
    }
    let owner = app.owner.clone();
    let can_read_pull_requests = token.permissions.contains(&"pull_requests");
    api::metered(state, call, |state| match segments[..] {
        ["installation", "repositories"] => {
            let reply = api::listing(state, call, &owner, |_| true);
            Some(Reply { body: json!({ "repositories": reply.body }), ..reply })
        }
        // A search needs no permission, and finds only what the token can read.
        ["search", "issues"] if !can_read_pull_requests => {
            Some(Reply::ok(json!({ "incomplete_results": false, "items": [] })))
        }
        _ => api::dispatch(shared, state, call, route),
    })
}

/// Whether a request of Git has an installation's token that may fetch.
pub(super) fn may_fetch(state: &State, call: &Call<'_>) -> bool {
    let app = state.app.as_ref().filter(|app| app.installation == Installation::Active);
    app.and_then(|app| app.token_of(call, state.now())).is_some_and(|token| token.permissions.contains(&"contents"))
}

/// The routes that take the JWT. They are not charged to the installation's allowance. `None` is 404.
fn respond_to_app(shared: &Arc<Mutex<State>>, state: &mut State, call: &Call<'_>, segments: &[&str]) -> Option<Reply> {
    let hook_url = state.hook.as_ref().filter(|_| state.hook_source == "integration").map(|(url, _)| url.clone());
    match (call.request.method.as_str(), segments) {
        ("GET", &[kind @ ("orgs" | "users"), owner, "installation"]) => {
            let app = state.app.as_ref().filter(|app| app.installation != Installation::Removed)?;
            let is_found = app.owner == owner && api::is_organization(state, owner) == (kind == "orgs");
            let installation = json!({
                "id": app.installation_id, "target_type": if kind == "orgs" { "Organization" } else { "User" },
                "repository_selection": app.repository_selection, "permissions": app.permission_levels(),
                "events": app.events,
            });
            is_found.then(|| Reply::ok(installation))
        }
        ("POST", &["app", "installations", id, "access_tokens"]) => {
            let now = state.now();
            state.app.as_mut().filter(|app| app.installation_id.to_string() == id)?.issue_token(now)
        }
        ("GET", ["app", "hook", "config"]) => Some(Reply::ok(json!({ "url": hook_url?, "content_type": "json" }))),
        ("GET", ["app", "hook", "deliveries"]) if hook_url.is_some() => Some(api::deliveries(state, call)),
        ("POST", &["app", "hook", "deliveries", id, "attempts"]) if hook_url.is_some() => {
            api::redeliver(shared, state, id)
        }
        _ => None,
    }
}

impl App {
    /// The messages about times are those that octokit/auth-app.js recognizes.
    fn verify_jwt(&self, call: &Call<'_>, now: Timestamp) -> Result<(), Reply> {
        let claims = self.signed_claims(call).ok_or_else(|| Reply::error(401, UNDECODABLE))?;
        let now = (now + self.jwt_clock_offset).as_second();
        let expires_at = claims["exp"].as_i64().unwrap_or_default();
        let problem = if claims["iss"] != APP_ID {
            return Err(Reply::error(404, "Integration not found"));
        } else if expires_at > now + JWT_LIFETIME_MAX_S {
            "'Expiration time' claim ('exp') is too far in the future"
        } else if expires_at <= now {
            "'Expiration time' claim ('exp') must be a numeric value representing the future time at which the assertion expires"
        } else if claims["iat"].as_i64().is_none_or(|issued_at| issued_at > now) {
            "'Issued at' claim ('iat') must be an Integer representing the time that the assertion was issued"
        } else {
            return Ok(());
        };
        Err(Reply::error(401, problem))
    }

    /// `None` unless the request has a JWT that the app's key has signed with RS256.
    fn signed_claims(&self, call: &Call<'_>) -> Option<Value> {
        let jwt = call.request.header("authorization")?.strip_prefix("Bearer ")?;
        let (signed, signature) = jwt.rsplit_once('.')?;
        let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, &self.public_key);
        key.verify(signed.as_bytes(), &URL_SAFE_NO_PAD.decode(signature).ok()?).ok()?;
        let decode = |part: &str| serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(part).ok()?).ok();
        let (header, claims) = signed.split_once('.')?;
        if decode(header)?["alg"] == "RS256" { decode(claims) } else { None }
    }

    fn issue_token(&mut self, now: Timestamp) -> Option<Reply> {
        match self.installation {
            Installation::Active => {}
            Installation::Suspended => return Some(Reply::error(403, SUSPENDED)),
            Installation::Removed => return None,
        }
        let secret = format!("{:x<TOKEN_CHARS$}", format!("ghs_mock{}_", self.tokens.len()));
        let issued_at = if self.new_token_status.is_some() { now } else { now - TOKEN_AGE };
        let replicated_at = issued_at + REPLICATION_TIME;
        let expires_at = issued_at + TOKEN_LIFETIME;
        let permissions = self.permission_levels();
        let body = json!({ "token": secret, "expires_at": expires_at.to_string(), "permissions": permissions });
        self.tokens.push(IssuedToken { secret, replicated_at, expires_at, permissions: self.permissions.clone() });
        Some(Reply { code: 201, ..Reply::ok(body) })
    }

    fn permission_levels(&self) -> Map<String, Value> {
        self.permissions.iter().map(|name| ((*name).to_owned(), json!("read"))).collect()
    }

    fn token_of(&self, call: &Call<'_>, now: Timestamp) -> Option<&IssuedToken> {
        self.tokens.iter().find(|token| token.expires_at > now && call.has_token(&token.secret))
    }
}

impl IssuedToken {
    /// Refuses the routes of users, and those whose permission the token lacks.
    fn refusal(&self, segments: &[&str]) -> Option<Reply> {
        let forbidden = Reply::error(403, INACCESSIBLE);
        let permission = match segments {
            ["user", ..] => return Some(forbidden),
            ["orgs", _, "hooks", ..] => "organization_hooks",
            ["repos", _, _, "pulls", ..] => "pull_requests",
            ["repos", _, _, "actions", ..] => "actions",
            ["repos", .., "statuses"] => "statuses",
            ["repos", .., "check-runs"] => "checks",
            _ => return None,
        };
        let headers = vec![("X-Accepted-GitHub-Permissions", format!("{permission}=read"))];
        (!self.permissions.contains(&permission)).then_some(Reply { headers, ..forbidden })
    }
}

/// The mock keeps only this half of a key, as GitHub does.
fn public_key_of(pem: &str) -> Vec<u8> {
    let body = pem.lines().skip_while(|line| !line.starts_with("-----")).filter(|line| !line.starts_with("-----"));
    let der = STANDARD.decode(String::from_iter(body)).expect("PEM");
    let pair = RsaKeyPair::from_der(&der).or_else(|_| RsaKeyPair::from_pkcs8(&der)).expect("an RSA key");
    pair.public().as_ref().to_vec()
}
