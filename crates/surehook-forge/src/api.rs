//! Sends requests to one forge: authentication, conditional requests, paging and rate limits.
//!
//! Every URL is the configured base and one of our routes. Neither a redirect nor a link is followed, so the token
//! cannot reach another host.

use std::fmt::Debug;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use jiff::Timestamp;
use parking_lot::Mutex;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;
use surehook_core::model::forge::{ForgeError, ForgeSettings};
use surehook_core::model::message::{Message, Setting};
use surehook_core::model::problem::Cause;
use surehook_outbox::internal::memory::{Reservation, Share};
use surehook_outbox::internal::{ApiBody, ApiClient, ApiError};

use super::cache::{Cache, approximate_bytes};
use super::meter::Meter;
use super::rate_limit;
use super::shorten::{
    KEPT_BYTES_MAX, RECEIVED_BYTES_MAX, RELAYED_TEXT_BYTES_MAX, STEP_BYTES, Shortened, TEXT_BYTES_MAX,
};
use super::token::TokenExpiry;

/// For one request, from connecting to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Once more than this is kept of a response, it takes its memory from the budget.
const UNRESERVED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The text, and the values that are parsed from it.
const COPIES: usize = 2;
const PAGES_MAX: usize = 500;
/// The memory for the items of one list. 500 pages of repositories take about half.
const LIST_BYTES_MAX: usize = 48 * 1024 * 1024;
/// The most items that [`Api::newest`] returns.
const NEWEST_MAX: usize = 1000;
const MESSAGE_CHARS_MAX: usize = 300;

/// The query parameter that sets the size of a page, and the size to request.
#[derive(Clone, Copy)]
pub(super) struct Paging {
    pub(super) parameter: &'static str,
    pub(super) size: usize,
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

/// What to do with a page that exceeds a limit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnExcess {
    Fail,
    /// Its whole items count, and no page follows it.
    KeepItems,
}

/// The body of a response, as far as it was read.
struct Content {
    shortened: Shortened,
    /// The limit at which reading stopped.
    excess: Option<String>,
    _memory: Reservation,
}

#[derive(Clone)]
pub(super) struct Api {
    pub(super) token: SecretString,
    pub(super) token_expiry: Arc<TokenExpiry>,
    base: String,
    http: Arc<ApiClient>,
    state: Arc<Mutex<State>>,
    meter: Option<Arc<dyn Meter>>,
}

#[derive(Default)]
struct State {
    cache: Cache,
    limited_until: Option<Instant>,
    /// Consecutive responses that refused a request because of a rate limit.
    refusals: u32,
    /// The last `Date` header, and when it arrived.
    date: Option<(Timestamp, Instant)>,
}

impl Api {
    pub(super) fn new(settings: &ForgeSettings, token: &SecretString) -> Self {
        let http = ApiClient::new(settings.allow_private, settings.ca_certificates.as_deref(), TIMEOUT);
        Self {
            token: token.clone(),
            token_expiry: Arc::default(),
            base: super::api_url(settings),
            http: Arc::new(http),
            state: Arc::default(),
            meter: None,
        }
    }

    /// Shares the connections, the cache and the rate limit with `self`.
    pub(super) fn metered(&self, meter: Arc<dyn Meter>) -> Self {
        Self { meter: Some(meter), ..self.clone() }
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
    ) -> Result<Vec<T>, ForgeError> {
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
        self.read_pages(route, paging, field, OnExcess::KeepItems, |fields| Some(parse(fields)), collect).await?;
        Ok(items)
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
        let response = self.exchange(&Method::GET, route, None, TEXT_BYTES_MAX).await?;
        if response.status().is_redirection() {
            return Ok(text(response.headers(), "location").map(|location| path_of(location).to_owned()));
        }
        self.check(&Method::GET, route, false, response).await.map(|_| None)
    }

    /// Succeeds for 2xx, and for 304 if there is an `etag`.
    async fn send(
        &self,
        method: Method,
        route: &str,
        etag: Option<&HeaderValue>,
        text_bytes_max: usize,
    ) -> Result<Response<Content>, ForgeError> {
        let response = self.exchange(&method, route, etag, text_bytes_max).await?;
        self.check(&method, route, etag.is_some(), response).await
    }

    /// Returns a response with any status.
    async fn exchange(
        &self,
        method: &Method,
        route: &str,
        etag: Option<&HeaderValue>,
        text_bytes_max: usize,
    ) -> Result<Response<Content>, ForgeError> {
        if let Some(wait) = self.remaining_wait() {
            return Err(ForgeError::RateLimited(wait));
        }
        if let Some(meter) = &self.meter {
            meter.admit().await?;
        }
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{route}", self.base))
            .header(header::ACCEPT, "application/json")
            .header(header::AUTHORIZATION, format!("Bearer {}", self.token.expose_secret()));
        if let Some(etag) = etag {
            request = request.header(header::IF_NONE_MATCH, etag);
        }
        if method == Method::POST {
            request = request.header(header::CONTENT_LENGTH, "0");
        }
        let request =
            request.body(()).map_err(|error| ForgeError::Rejected(format!("invalid token or name: {error}").into()))?;
        let (head, body) = self.http.send(request).await.map_err(request_failed)?.into_parts();
        Ok(Response::from_parts(head, Content::read(body, text_bytes_max).await?))
    }

    /// Records the rate limit of a response, and turns a failed one into an error.
    async fn check(
        &self,
        method: &Method,
        route: &str,
        is_conditional: bool,
        response: Response<Content>,
    ) -> Result<Response<Content>, ForgeError> {
        let status = response.status();
        let is_success = status.is_success() || (status == StatusCode::NOT_MODIFIED && is_conditional);
        let message = if is_success { String::new() } else { self.message(&response) };
        let is_refusal = rate_limit::is_refusal(status, response.headers(), &message);
        self.observe(response.headers(), is_refusal);
        if is_success {
            return Ok(response);
        }
        if is_refusal
            && !rate_limit::is_api_only(response.headers())
            && let (Some(meter), Some(wait)) = (&self.meter, self.remaining_wait())
        {
            meter.hold(wait).await;
        }
        let failure = format!("{method} {}: HTTP {}{message}", path_of(route), status.as_u16());
        Err(match status.as_u16() {
            _ if is_refusal => ForgeError::RateLimited(self.remaining_wait().unwrap_or_default()),
            // GitHub has no such commit, or does not let the token search this owner.
            422 if route.contains("/commits/") || route.starts_with("/search/") => ForgeError::NotFound(failure),
            status => status_error(status, failure),
        })
    }

    /// The reason that a failed response gives, as a suffix that is safe to store and print.
    fn message(&self, response: &Response<Content>) -> String {
        let body: Value = serde_json::from_slice(&response.body().shortened.json).unwrap_or_default();
        let location = text(response.headers(), "location").map(path_of);
        let reason =
            location.or(["message", "error_description", "error"].iter().find_map(|name| body[*name].as_str()));
        let Some(reason) = reason.filter(|reason| !reason.is_empty()) else { return String::new() };
        let reason = reason.replace(self.token.expose_secret(), "***").replace(char::is_control, " ");
        format!(", {reason:.MESSAGE_CHARS_MAX$}")
    }

    fn observe(&self, headers: &HeaderMap, is_refusal: bool) {
        let parser = jiff::fmt::rfc2822::DateTimeParser::new();
        let date = text(headers, "date").and_then(|date| parser.parse_timestamp(date).ok());
        self.token_expiry.observe(headers, date);
        let mut state = self.state.lock();
        state.date = date.map(|date| (date, Instant::now())).or(state.date);
        state.refusals = if is_refusal { state.refusals.saturating_add(1) } else { 0 };
        let until = rate_limit::wait(headers, state.refusals, date).map(|wait| Instant::now() + wait);
        state.limited_until = state.limited_until.max(until);
    }

    fn remaining_wait(&self) -> Option<Duration> {
        self.state.lock().limited_until?.checked_duration_since(Instant::now())
    }
}

impl Content {
    /// Reads a body up to its end, or up to a limit.
    async fn read(mut body: ApiBody<'_>, text_bytes_max: usize) -> Result<Self, ForgeError> {
        let mut shortened = Shortened::new(text_bytes_max);
        let mut memory = Reservation::default();
        while let Some(chunk) = body.next_chunk().await.map_err(request_failed)? {
            if shortened.json.len() > UNRESERVED_BYTES_MAX && memory.is_empty() {
                let reserved = Share::Api.reserve_in_time(KEPT_BYTES_MAX * COPIES).await;
                memory = reserved.map_err(|busy| ForgeError::Unreachable(busy.to_string().into()))?;
                shortened.json.reserve_exact(KEPT_BYTES_MAX + STEP_BYTES - shortened.json.len());
            }
            if let Err(excess) = shortened.push(&chunk) {
                return Ok(Self { shortened, excess: Some(excess), _memory: memory });
            }
        }
        Ok(Self { shortened, excess: None, _memory: memory })
    }
}

/// Classifies a response that is neither a success nor a rate limit. `failure` describes it.
fn status_error(status: u16, failure: String) -> ForgeError {
    let rejected = |text: &str, cause| Message::from(format!("{text} ({failure})")).because(cause);
    ForgeError::Rejected(match status {
        401 => rejected("the forge rejected the token", Cause::CredentialsRejected).about(Setting::Token),
        403 => rejected("the token lacks a permission", Cause::Http(status)).about(Setting::Token),
        451 => rejected("the forge has blocked access", Cause::Http(status)),
        300..=399 => rejected("redirects are not followed; check the URL and the name", Cause::Http(status)),
        404 | 410 => return ForgeError::NotFound(failure),
        _ => return ForgeError::Unreachable(Message::from(failure).because(Cause::Http(status))),
    })
}

fn request_failed(error: ApiError) -> ForgeError {
    match error {
        ApiError::PrivateAddress(host) => {
            ForgeError::Rejected(Message::needs_allow_private(format!("{host} is not a public address"), "connection"))
        }
        ApiError::Certificate(message, code) => {
            ForgeError::Rejected(Message::from(message).because(Cause::parse(code)))
        }
        ApiError::Failed(message, code) => ForgeError::Unreachable(Message::from(message).because(Cause::parse(code))),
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

fn next_query(headers: &HeaderMap) -> Option<String> {
    let values = headers.get_all(header::LINK).into_iter().filter_map(|value| value.to_str().ok());
    let mut links = values.flat_map(|value| value.split('<')).filter_map(|link| link.split_once('>'));
    let next = links.find(|(_, parameters)| parameters.replace('"', "").contains("rel=next"));
    let query = next.map(|(url, _)| url.split_once('?').map_or("", |(_, query)| query).to_owned());
    query.or_else(|| text(headers, "x-next-page").filter(|page| !page.is_empty()).map(|page| format!("page={page}")))
}
