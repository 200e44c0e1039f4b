//! Sends requests to one forge: authentication, conditional requests, paging and rate limits.
//!
//! Every URL is the configured base and one of our routes. Neither a redirect nor a link is followed, so the token
//! cannot reach another host.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use jiff::Timestamp;
use parking_lot::Mutex;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;
use surehook_core::model::forge::{ForgeError, ForgeSettings};
use surehook_core::model::message::{Message, Setting};
use surehook_outbox::internal::{ApiClient, ApiError};

use super::rate_limit;

/// For one request, from connecting to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 16 * 1024 * 1024;
const PAGES_MAX: usize = 500;
/// Enough for the longest listing, and the statuses of as many commits.
const CACHED_MAX: usize = 2 * PAGES_MAX;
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
}

pub(super) struct Api {
    pub(super) token: SecretString,
    base: String,
    http: ApiClient,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By route.
    cached: HashMap<String, Cached>,
    limited_until: Option<Instant>,
    /// Consecutive responses that refused a request because of a rate limit.
    refusals: u32,
    /// The last `Date` header, and when it arrived.
    date: Option<(Timestamp, Instant)>,
}

struct Cached {
    etag: HeaderValue,
    /// A [`Page`], which is far smaller than the response.
    page: Arc<dyn Any + Send + Sync>,
    used_at: Instant,
}

impl Api {
    pub(super) fn new(settings: &ForgeSettings, token: &SecretString) -> Self {
        let http =
            ApiClient::new(settings.allow_private, settings.ca_certificates.as_deref(), TIMEOUT, RESPONSE_BYTES_MAX);
        Self { token: token.clone(), base: settings.url.api(settings.kind), http, state: Mutex::default() }
    }

    pub(super) fn clock(&self) -> Option<Timestamp> {
        let (date, received_at) = self.state.lock().date?;
        date.checked_add(received_at.elapsed()).ok()
    }

    /// Reads all pages of an array, which is the body or its `field`. `parse` returns `None` for an invalid item, which
    /// fails the list, and `Some(None)` for one to skip.
    pub(super) async fn list<T: Clone + PartialEq + Send + Sync + 'static>(
        &self,
        route: &str,
        Paging { parameter, size }: Paging,
        field: Option<&str>,
        parse: impl Fn(&Value) -> Option<Option<T>>,
    ) -> Result<Vec<T>, ForgeError> {
        let separator = if route.contains('?') { '&' } else { '?' };
        let parse_page = |body: &Value| -> Option<Vec<Option<T>>> {
            field.map_or(body, |field| &body[field]).as_array()?.iter().map(&parse).collect()
        };
        let mut items: Vec<Option<T>> = Vec::new();
        for number in 1..=PAGES_MAX {
            let page = match self.get(&format!("{route}{separator}{parameter}={size}&page={number}"), &parse_page).await
            {
                Err(ForgeError::NotFound(message)) if number > 1 => return Err(ForgeError::Unreachable(message)),
                page => page?,
            };
            if page.body.iter().any(Option::is_some) && page.body.len() >= size && items.ends_with(&page.body) {
                return Err(ForgeError::Unreachable(format!("{} ignores the page number", path_of(route))));
            }
            // An ETag covers only the body, so a full page may have gained a successor since it was cached.
            let is_full = page.body.len() == size;
            let is_short = !page.body.is_empty() && page.total > Some(items.len() + page.body.len());
            items.extend(page.body);
            if !(page.next_query.is_some() || is_full || is_short) {
                return Ok(items.into_iter().flatten().collect());
            }
        }
        Err(ForgeError::Unreachable(format!("{} has more than {PAGES_MAX} pages", path_of(route))))
    }

    /// A conditional request. GitHub does not charge for it if nothing has changed.
    pub(super) async fn get<T: Clone + Send + Sync + 'static>(
        &self,
        route: &str,
        parse: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<Page<T>, ForgeError> {
        let cached = self.cached::<T>(route);
        let response = self.send(Method::GET, route, cached.as_ref().map(|(etag, _)| etag)).await?;
        if let Some((_, page)) = cached.filter(|_| response.status() == StatusCode::NOT_MODIFIED) {
            return Ok(page);
        }
        let body = serde_json::from_slice::<Value>(response.body()).ok().and_then(|body| parse(&body));
        let body = body.ok_or_else(|| {
            let url = format!("{}{}", self.base, path_of(route));
            ForgeError::Unreachable(format!("{url} did not return the expected JSON; check the forge's URL and kind"))
        })?;
        let headers = response.headers();
        let total = ["x-total-count", "x-total"].iter().find_map(|name| text(headers, name)?.parse().ok());
        let page = Page { body, next_query: next_query(headers), total };
        if let Some(etag) = headers.get(header::ETAG) {
            self.cache(route, etag, Arc::new(page.clone()));
        }
        Ok(page)
    }

    /// Reads an object that is too large, and too rarely needed again, to cache.
    pub(super) async fn get_once(&self, route: &str) -> Result<Value, ForgeError> {
        let response = self.send(Method::GET, route, None).await?;
        let body = serde_json::from_slice(response.body()).ok().filter(Value::is_object);
        body.ok_or_else(|| ForgeError::Unreachable(format!("{} did not return a JSON object", path_of(route))))
    }

    pub(super) async fn post(&self, route: &str) -> Result<(), ForgeError> {
        self.send(Method::POST, route, None).await.map(drop)
    }

    /// Succeeds for 2xx, and for 304 if there is an `etag`.
    async fn send(
        &self,
        method: Method,
        route: &str,
        etag: Option<&HeaderValue>,
    ) -> Result<Response<Bytes>, ForgeError> {
        if let Some(wait) = self.remaining_wait() {
            return Err(ForgeError::RateLimited(wait));
        }
        let mut request = Request::builder()
            .method(&method)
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
        let response = self.http.send(request).await.map_err(|error| match error {
            ApiError::PrivateAddress(host) => ForgeError::Rejected(Message::needs_allow_private(
                format!("{host} is not a public address"),
                "connection",
            )),
            ApiError::Certificate(message) => ForgeError::Rejected(message.into()),
            ApiError::Failed(message) => ForgeError::Unreachable(message),
        })?;
        let status = response.status();
        let is_success = status.is_success() || (status == StatusCode::NOT_MODIFIED && etag.is_some());
        let message = if is_success { String::new() } else { self.message(&response) };
        let is_refusal = rate_limit::is_refusal(status, response.headers(), &message);
        self.observe(response.headers(), is_refusal);
        if is_success {
            return Ok(response);
        }
        let failure = format!("{method} {}: HTTP {}{message}", path_of(route), status.as_u16());
        Err(match status.as_u16() {
            _ if is_refusal => ForgeError::RateLimited(self.remaining_wait().unwrap_or_default()),
            401 => ForgeError::Rejected(
                Message::from(format!("the forge rejected the token ({failure})")).about(Setting::Token),
            ),
            403 => ForgeError::Rejected(
                Message::from(format!("the token lacks a permission ({failure})")).about(Setting::Token),
            ),
            300..=399 => ForgeError::Rejected(
                format!("redirects are not followed; check the URL and the name ({failure})").into(),
            ),
            // GitHub has no such commit, or does not let the token search this owner.
            422 if route.contains("/commits/") || route.starts_with("/search/") => ForgeError::NotFound(failure),
            404 | 410 => ForgeError::NotFound(failure),
            _ => ForgeError::Unreachable(failure),
        })
    }

    /// The reason that a failed response gives, as a suffix that is safe to store and print.
    fn message(&self, response: &Response<Bytes>) -> String {
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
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
        let mut state = self.state.lock();
        state.date = date.map(|date| (date, Instant::now())).or(state.date);
        state.refusals = if is_refusal { state.refusals.saturating_add(1) } else { 0 };
        let until = rate_limit::wait(headers, state.refusals, date).map(|wait| Instant::now() + wait);
        state.limited_until = state.limited_until.max(until);
    }

    fn remaining_wait(&self) -> Option<Duration> {
        self.state.lock().limited_until?.checked_duration_since(Instant::now())
    }

    fn cached<T: Clone + 'static>(&self, route: &str) -> Option<(HeaderValue, Page<T>)> {
        let mut state = self.state.lock();
        let cached = state.cached.get_mut(route)?;
        cached.used_at = Instant::now();
        Some((cached.etag.clone(), cached.page.downcast_ref::<Page<T>>()?.clone()))
    }

    fn cache(&self, route: &str, etag: &HeaderValue, page: Arc<dyn Any + Send + Sync>) {
        // The header shares the buffer of the whole response.
        let Ok(etag) = HeaderValue::from_bytes(etag.as_bytes()) else { return };
        let mut state = self.state.lock();
        state.cached.insert(route.to_owned(), Cached { etag, page, used_at: Instant::now() });
        if state.cached.len() > CACHED_MAX {
            let oldest = state.cached.values().map(|cached| cached.used_at).min();
            state.cached.retain(|_, cached| Some(cached.used_at) > oldest);
        }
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
