//! Sends requests to one forge: authentication, conditional requests, paging and rate limits.
//!
//! Every URL is the configured base and one of our routes. Neither a redirect nor a link is followed, so the token
//! cannot reach another host.

mod installation;
mod response;
pub(super) mod visibility;

use std::collections::HashMap;
use std::fmt::Debug;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use jiff::Timestamp;
use parking_lot::Mutex;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;
use surehook_core::model::forges::{ForgeError, ForgeSettings};
use surehook_outbox::http::api::ApiClient;

use self::installation::{Installation, permission_error};
use self::response::{Content, date_of, next_query, reason, request_failed, status_error};
use self::visibility::CheckRunAccess;
pub(super) use self::visibility::if_visible;
use super::cache::{Cache, approximate_bytes};
use super::meter::Meter;
use super::rate_limit::{self, Allowance, Limit};
use super::shorten::{RECEIVED_BYTES_MAX, RELAYED_TEXT_BYTES_MAX, TEXT_BYTES_MAX};
use super::token::TokenExpiry;
use super::{Credential, Profile};

/// For one request, from connecting to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(30);
const PAGES_MAX: usize = 500;
/// The memory for the items of one list. 500 pages of repositories take about half.
const LIST_BYTES_MAX: usize = 48 * 1024 * 1024;
/// The most items that [`Api::newest`] returns.
const NEWEST_MAX: usize = 1000;
/// How often one request waits for a rate limit. The refusals of other requests can extend a limit.
const RATE_LIMIT_WAITS_MAX: usize = 3;

/// The query parameter that sets the size of a page, and the size to request.
#[derive(Clone, Copy)]
pub(super) struct Paging {
    pub(super) parameter: &'static str,
    pub(super) size: usize,
}

/// The header that selects a version of the API.
#[derive(Clone, Copy)]
pub(super) struct VersionHeader {
    pub(super) name: &'static str,
    pub(super) value: &'static str,
}

/// A parsed response.
#[derive(Clone)]
pub(super) struct Page<T> {
    pub(super) body: T,
    /// The query of the link to the next page.
    pub(super) next_query: Option<String>,
    /// The length of the whole list.
    total: Option<usize>,
    received_bytes: usize,
    /// The approximate memory of `body`.
    parsed_bytes: usize,
}

/// The result of [`Api::newest`].
pub(super) struct Newest<T> {
    pub(super) items: Vec<T>,
    /// The list may have older items.
    pub(super) is_partial: bool,
}

/// What to do with a page that exceeds a limit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnExcess {
    Fail,
    /// Its whole items count, and no page follows it.
    KeepItems,
}

/// One request, without its credential.
#[derive(Clone, Copy)]
struct Call<'a> {
    method: &'a Method,
    route: &'a str,
    etag: Option<&'a HeaderValue>,
    /// The length at which each text in the response is cut.
    text_bytes_max: usize,
}

#[derive(Clone)]
pub(super) struct Api {
    pub(super) credential: Credential,
    pub(super) token_expiry: Arc<TokenExpiry>,
    pub(super) check_runs: Arc<CheckRunAccess>,
    base: String,
    org: String,
    /// Whether a rate limit of the API also applies to Git.
    limits_git: bool,
    installation: Arc<tokio::sync::Mutex<Installation>>,
    http: Arc<ApiClient>,
    state: Arc<Mutex<State>>,
    pub(super) meter: Option<Arc<dyn Meter>>,
    pub(super) keeps_reserve: bool,
    /// A request waits for a rate limit that is shorter than this.
    pub(super) patience: Duration,
}

#[derive(Default)]
struct State {
    cache: Cache,
    limits: HashMap<Allowance, Limit>,
    /// The last `Date` header, and when it arrived.
    date: Option<(Timestamp, Instant)>,
    /// `None` if the forge has no such header, or has retired our version.
    version: Option<VersionHeader>,
}

impl Api {
    pub(super) fn new(
        settings: &ForgeSettings,
        credential: &Credential,
        profile: &Profile,
        version: Option<VersionHeader>,
    ) -> Self {
        let http = ApiClient::new(settings.allow_private, settings.ca_certificates.as_deref(), TIMEOUT);
        Self {
            credential: credential.clone(),
            token_expiry: Arc::default(),
            check_runs: Arc::default(),
            base: super::api_url(settings),
            org: settings.org.clone(),
            limits_git: profile.limits_git_with_api,
            installation: Arc::default(),
            http: Arc::new(http),
            state: Arc::new(Mutex::new(State { version, ..State::default() })),
            meter: None,
            keeps_reserve: false,
            patience: Duration::ZERO,
        }
    }

    pub(super) fn clock(&self) -> Option<Timestamp> {
        let (date, received_at) = self.state.lock().date?;
        date.checked_add(received_at.elapsed()).ok()
    }

    /// Reads all pages of an array, which is the body or its `field`. `parse` returns `None` for an invalid item, which
    /// fails the list, and `Some(None)` for one to skip.
    pub(super) async fn list<T: Clone + Debug + PartialEq + Send + Sync + 'static>(
        &self,
        route: &str,
        paging: Paging,
        field: Option<&str>,
        parse: impl Fn(&Value) -> Option<Option<T>>,
    ) -> Result<Vec<T>, ForgeError> {
        let mut items = Vec::new();
        let mut bytes = 0;
        let collect = |page: Page<Vec<Option<T>>>| {
            items.extend(page.body.into_iter().flatten());
            bytes += page.parsed_bytes;
            if bytes > LIST_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let has_ended = self.read_pages(route, paging, field, OnExcess::Fail, parse, collect).await?;
        let excess = match has_ended {
            true => return Ok(items),
            false if bytes > LIST_BYTES_MAX => format!("{LIST_BYTES_MAX} bytes of items"),
            false => format!("{PAGES_MAX} pages"),
        };
        Err(ForgeError::invalid(format!("{} has more than {excess}", path_of(route))))
    }

    /// The newest items of a list that any writer of a repository can flood. Unlike [`Self::list`], it ends at a limit
    /// instead of failing. `parse` returns `None` for an item to skip, and newer items have a higher `id`.
    ///
    /// The route should list the newest first. If the forge does not, all pages are read and the oldest items dropped.
    pub(super) async fn newest<T: Clone + Debug + PartialEq + Send + Sync + 'static>(
        &self,
        route: &str,
        paging: Paging,
        field: Option<&str>,
        parse: impl Fn(&Value) -> Option<T>,
        id: fn(&T) -> i64,
    ) -> Result<Newest<T>, ForgeError> {
        let mut items: Vec<T> = Vec::new();
        let mut received_bytes = 0;
        let collect = |page: Page<Vec<Option<T>>>| {
            items.extend(page.body.into_iter().flatten());
            received_bytes += page.received_bytes;
            let is_oldest_first = items.first().map(id) < items.last().map(id);
            if is_oldest_first {
                items.drain(..items.len().saturating_sub(NEWEST_MAX));
            }
            items.truncate(NEWEST_MAX);
            let has_enough = received_bytes > RECEIVED_BYTES_MAX || (items.len() == NEWEST_MAX && !is_oldest_first);
            if has_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let has_ended =
            self.read_pages(route, paging, field, OnExcess::KeepItems, |fields| Some(parse(fields)), collect).await?;
        Ok(Newest { is_partial: !has_ended || items.len() == NEWEST_MAX, items })
    }

    /// The items of the first page that fit the limits of a response. `parse` returns `None` for an item to skip.
    pub(super) async fn first_page<T: Clone + Debug + Send + Sync + 'static>(
        &self,
        route: &str,
        field: &str,
        parse: impl Fn(&Value) -> Option<T>,
    ) -> Result<Vec<T>, ForgeError> {
        let parse_page = |body: &Value| Some(Vec::from_iter(body[field].as_array()?.iter().filter_map(&parse)));
        Ok(self.fetch(route, OnExcess::KeepItems, parse_page).await?.0.body)
    }

    /// Passes each page to `collect`. Returns whether the list ended, as opposed to `collect` or [`PAGES_MAX`] stopping it.
    async fn read_pages<T: Clone + Debug + PartialEq + Send + Sync + 'static>(
        &self,
        route: &str,
        Paging { parameter, size }: Paging,
        field: Option<&str>,
        on_excess: OnExcess,
        parse: impl Fn(&Value) -> Option<Option<T>>,
        mut collect: impl FnMut(Page<Vec<Option<T>>>) -> ControlFlow<()>,
    ) -> Result<bool, ForgeError> {
        let separator = if route.contains('?') { '&' } else { '?' };
        let parse_page = |body: &Value| -> Option<Vec<Option<T>>> {
            field.map_or(body, |field| &body[field]).as_array()?.iter().map(&parse).collect()
        };
        let mut previous: Vec<Option<T>> = Vec::new();
        let mut listed = 0;
        for number in 1..=PAGES_MAX {
            let page_route = format!("{route}{separator}{parameter}={size}&page={number}");
            let (page, is_whole) = match self.fetch(&page_route, on_excess, &parse_page).await {
                Err(ForgeError::NotFound(message)) if number > 1 => return Err(ForgeError::invalid(message)),
                fetched => fetched?,
            };
            if page.body.iter().any(Option::is_some) && page.body.len() >= size && previous == page.body {
                return Err(ForgeError::invalid(format!("{} ignores the page number", path_of(route))));
            }
            listed += page.body.len();
            // An ETag covers only the body, so a full page may have gained a successor since it was cached.
            let is_full = page.body.len() == size;
            let is_short = !page.body.is_empty() && page.total > Some(listed);
            let has_next = page.next_query.is_some() || is_full || is_short;
            previous.clone_from(&page.body);
            if collect(page).is_break() || !is_whole {
                return Ok(false);
            }
            if !has_next {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A conditional request. GitHub does not charge for it if nothing has changed.
    pub(super) async fn get<T: Clone + Debug + Send + Sync + 'static>(
        &self,
        route: &str,
        parse: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<Page<T>, ForgeError> {
        Ok(self.fetch(route, OnExcess::Fail, parse).await?.0)
    }

    /// Like [`Self::get`], and returns whether the page is whole.
    async fn fetch<T: Clone + Debug + Send + Sync + 'static>(
        &self,
        route: &str,
        on_excess: OnExcess,
        parse: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<(Page<T>, bool), ForgeError> {
        let cached = self.state.lock().cache.get::<Page<T>>(route);
        let response = self.send(Method::GET, route, cached.as_ref().map(|(etag, _)| etag), TEXT_BYTES_MAX).await?;
        if let Some((_, page)) = cached.filter(|_| response.status() == StatusCode::NOT_MODIFIED) {
            return Ok((page, true));
        }
        let (head, mut content) = response.into_parts();
        if let Some(excess) = &content.excess
            && !(on_excess == OnExcess::KeepItems && content.shortened.end_list())
        {
            return Err(ForgeError::invalid(format!("the response {excess}")));
        }
        let body = serde_json::from_slice::<Value>(&content.shortened.json).ok().and_then(|body| parse(&body));
        let body = body.ok_or_else(|| {
            let url = format!("{}{}", self.base, path_of(route));
            ForgeError::invalid(format!("{url} did not return the expected JSON; check the forge's URL and kind"))
        })?;
        let headers = &head.headers;
        let total = ["x-total-count", "x-total"].iter().find_map(|name| text(headers, name)?.parse().ok());
        let next_query = next_query(headers);
        let parsed_bytes = approximate_bytes(&body) + next_query.as_ref().map_or(0, String::len);
        let page = Page { body, next_query, total, received_bytes: content.shortened.received_bytes, parsed_bytes };
        let is_whole = content.excess.is_none();
        if let Some(etag) = headers.get(header::ETAG).filter(|_| is_whole) {
            self.state.lock().cache.insert(route, etag, &page, parsed_bytes);
        }
        Ok((page, is_whole))
    }

    /// Reads an object that becomes part of a webhook, with its long texts. It is too rarely needed again to cache.
    pub(super) async fn get_once(&self, route: &str) -> Result<Value, ForgeError> {
        let content = self.send(Method::GET, route, None, RELAYED_TEXT_BYTES_MAX).await?.into_body();
        if let Some(excess) = &content.excess {
            return Err(ForgeError::invalid(format!("the response {excess}")));
        }
        let body = serde_json::from_slice(&content.shortened.json).ok().filter(Value::is_object);
        body.ok_or_else(|| ForgeError::invalid(format!("{} did not return a JSON object", path_of(route))))
    }

    pub(super) async fn post(&self, route: &str) -> Result<(), ForgeError> {
        self.send(Method::POST, route, None, TEXT_BYTES_MAX).await.map(drop)
    }

    /// The path to which the forge redirects a route, if it does. The redirect is not followed.
    pub(super) async fn redirect_of(&self, route: &str) -> Result<Option<String>, ForgeError> {
        let call = Call { method: &Method::GET, route, etag: None, text_bytes_max: TEXT_BYTES_MAX };
        let response = self.exchange(call).await?;
        if response.status().is_redirection() {
            return Ok(text(response.headers(), "location").map(|location| path_of(location).to_owned()));
        }
        self.check(call, response).await.map(|_| None)
    }

    /// Succeeds for 2xx, and for 304 if there is an `etag`.
    async fn send(
        &self,
        method: Method,
        route: &str,
        etag: Option<&HeaderValue>,
        text_bytes_max: usize,
    ) -> Result<Response<Content>, ForgeError> {
        let call = Call { method: &method, route, etag, text_bytes_max };
        let mut waits = 0;
        loop {
            let checked = match self.exchange(call).await {
                Ok(response) => self.check(call, response).await,
                Err(error) => Err(error),
            };
            let wait = match checked {
                Err(ForgeError::RateLimited(wait)) if wait < self.patience && waits < RATE_LIMIT_WAITS_MAX => wait,
                checked => return checked,
            };
            tokio::time::sleep(wait + Duration::from_secs(1)).await;
            waits += 1;
        }
    }

    /// Returns a response with any status.
    async fn exchange(&self, call: Call<'_>) -> Result<Response<Content>, ForgeError> {
        match &self.credential {
            Credential::Token(token) => self.transmit(call, token).await,
            Credential::App(key) => Box::pin(self.exchange_as_app(key, call)).await,
        }
    }

    /// Makes a request in our version of the API, or in the forge's default one if ours is retired.
    ///
    /// GitHub responds to a retired version with 410, which would otherwise make every repository look deleted.
    async fn transmit(&self, call: Call<'_>, bearer: &SecretString) -> Result<Response<Content>, ForgeError> {
        let may_refuse_version = |status| matches!(status, StatusCode::BAD_REQUEST | StatusCode::GONE);
        let version = self.state.lock().version;
        let response = self.transmit_once(call, bearer, version).await?;
        if version.is_none() || !may_refuse_version(response.status()) {
            return Ok(response);
        }
        drop(response);
        let response = self.transmit_once(call, bearer, None).await?;
        if response.status().is_success() || response.status() == StatusCode::NOT_MODIFIED {
            self.state.lock().version = None;
        }
        Ok(response)
    }

    /// Makes exactly one request, unless a rate limit holds it.
    async fn transmit_once(
        &self,
        call: Call<'_>,
        bearer: &SecretString,
        version: Option<VersionHeader>,
    ) -> Result<Response<Content>, ForgeError> {
        let Call { method, route, etag, text_bytes_max } = call;
        if let Some(wait) = self.remaining_wait(Allowance::of(route), self.keeps_reserve) {
            return Err(ForgeError::RateLimited(wait));
        }
        if let Some(meter) = &self.meter {
            meter.admit().await?;
        }
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{route}", self.base))
            .header(header::ACCEPT, "application/json")
            .header(header::AUTHORIZATION, format!("Bearer {}", bearer.expose_secret()));
        if let Some(version) = version {
            request = request.header(version.name, version.value);
        }
        if let Some(etag) = etag {
            request = request.header(header::IF_NONE_MATCH, etag);
        }
        if method == Method::POST {
            request = request.header(header::CONTENT_LENGTH, "0");
        }
        let request =
            request.body(()).map_err(|error| ForgeError::Rejected(format!("invalid token or name: {error}").into()))?;
        let (head, body) = self.http.send(request).await.map_err(request_failed)?.into_parts();
        if let Some(date) = date_of(&head.headers) {
            self.state.lock().date = Some((date, Instant::now()));
        }
        Ok(Response::from_parts(head, Content::read(body, text_bytes_max, bearer).await?))
    }

    /// Records the rate limit of a response, and turns a failed one into an error.
    async fn check(&self, call: Call<'_>, response: Response<Content>) -> Result<Response<Content>, ForgeError> {
        let Call { route, etag, .. } = call;
        let allowance = Allowance::of(route);
        let status = response.status();
        let is_success = status.is_success() || (status == StatusCode::NOT_MODIFIED && etag.is_some());
        let is_refusal = !is_success && rate_limit::is_refusal(status, response.headers(), &reason(&response));
        self.observe(allowance, response.headers(), is_refusal);
        if is_success {
            return Ok(response);
        }
        if is_refusal {
            let wait = self.remaining_wait(allowance, false).unwrap_or_default();
            if let Some(meter) = self.meter.as_ref().filter(|_| self.limits_git) {
                meter.hold(wait).await;
            }
            return Err(ForgeError::RateLimited(wait));
        }
        let failure = call.failure(&response);
        Err(match status.as_u16() {
            // GitHub has no such commit, or does not let the token search this owner.
            422 if route.contains("/commits/") || allowance == Allowance::Search => {
                ForgeError::NotFound(failure.into())
            }
            status => {
                permission_error(&response, &failure).unwrap_or_else(|| status_error(status, failure, &self.credential))
            }
        })
    }

    fn observe(&self, allowance: Allowance, headers: &HeaderMap, is_refusal: bool) {
        let date = date_of(headers);
        if self.credential.app_id().is_none() {
            self.token_expiry.observe(headers, date);
        }
        self.state.lock().limits.entry(allowance).or_default().observe(headers, is_refusal, date, Instant::now());
    }

    fn remaining_wait(&self, allowance: Allowance, keeps_reserve: bool) -> Option<Duration> {
        self.state.lock().limits.get(&allowance)?.remaining_wait(keeps_reserve, Instant::now())
    }
}

impl Call<'_> {
    /// Describes a failed response to this request.
    fn failure(self, response: &Response<Content>) -> String {
        format!("{} {}: HTTP {}{}", self.method, path_of(self.route), response.status().as_u16(), reason(response))
    }
}

/// Encodes one segment of a path, or one value in a query.
pub(super) fn escaped(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn path_of(route: &str) -> &str {
    route.split_once('?').map_or(route, |(path, _)| path)
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
