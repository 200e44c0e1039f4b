//! The part of GitHub's REST API that CI servers use to report commit statuses.

mod bodies;
mod route;

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, HOST, LINK};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::any;
use axum::{Json, Router};
use secrecy::ExposeSecret as _;
use serde_json::{Value, json};
use surehook_app::builds::statuses::{Reporter, StatusReport, StatusRepository};
use surehook_app::{AppError, time};
use surehook_core::listener::BodyLimit;

use self::route::{Operation, Paging, Route};
use super::WebState;
use super::api::Problem;

const PREFIX: &str = "/api/v3";
const BODY_LIMIT: BodyLimit = BodyLimit { bytes_max: 64 * 1024, timeout: Duration::from_secs(30) };

pub(super) fn router(state: WebState) -> Router<WebState> {
    Router::new()
        .route(PREFIX, any(handle))
        .route(&format!("{PREFIX}/"), any(handle))
        .route(&format!("{PREFIX}/{{*rest}}"), any(handle))
        .route_layer(middleware::from_fn_with_state(state, admit))
}

async fn admit(state: State<WebState>, request: Request, next: Next) -> Response {
    super::state::admit(state, request, next).await.unwrap_or_else(error_response)
}

async fn handle(State(state): State<WebState>, request: Request) -> Response {
    respond(&state, request).await.unwrap_or_else(error_response)
}

async fn respond(state: &WebState, request: Request) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let token = super::git::password(&head.headers).ok_or_else(|| {
        AppError::unauthenticated("Requires authentication.").hint(
            "Send the header Authorization: token TOKEN. Create a token with: surehook token create --status REPO",
        )
    })?;
    let reporter = Reporter::authenticate(state.system(), token.expose_secret()).await?;
    let path = route::decode(head.uri.path().strip_prefix(PREFIX).unwrap_or_default()).ok_or_else(unknown_route)?;
    let is_post = match head.method {
        Method::GET | Method::HEAD => false,
        Method::POST => true,
        _ => return Err(unknown_route()),
    };
    let body = match (is_post, path.as_str()) {
        (false, "") => {
            // Jenkins' connection test parses these as absolute URLs.
            let api = format!("{}{PREFIX}", origin(state, &head, "http://localhost"));
            json!({ "current_user_url": format!("{api}/user"), "rate_limit_url": format!("{api}/rate_limit") })
        }
        (false, "user") => bodies::user(&reporter.name()),
        (false, "rate_limit") => bodies::rate_limit(time::now(state.system()).await?),
        _ => {
            let (route, repository) = find_repository(&reporter, route::parse(&path, is_post)).await?;
            let call = Call { origin: origin(state, &head, &repository.server_url), reporter, repository, head };
            return match route.operation {
                Operation::Show => Ok(Json(call.repository_body()).into_response()),
                Operation::Create => call.create(&route.commit, &BODY_LIMIT.read(body).await?).await,
                Operation::List => call.list(&route.commit).await,
                Operation::Combine => call.combine(&route.commit).await,
                Operation::Commit => call.commit(&route.commit).await,
            };
        }
    };
    Ok(Json(body).into_response())
}

async fn find_repository(reporter: &Reporter, routes: Vec<Route>) -> Result<(Route, StatusRepository), Problem> {
    let name = routes.first().ok_or_else(unknown_route)?.repository.clone();
    for route in routes {
        if let Some(repository) = reporter.repository(&route.repository, &route.commit).await? {
            return Ok((route, repository));
        }
    }
    Err(AppError::not_found(format!("Not Found: there is no repository {name:.200} that this token can access."))
        .into())
}

/// A request about a repository.
struct Call {
    reporter: Reporter,
    repository: StatusRepository,
    head: Parts,
    origin: String,
}

impl Call {
    /// Reads JSON whatever the declared media type.
    async fn create(&self, sha: &str, body: &[u8]) -> Result<Response, Problem> {
        let body: serde_json::Map<String, Value> = serde_json::from_slice(body)
            .map_err(|error| Problem::new(StatusCode::BAD_REQUEST, format!("Problems parsing JSON: {error}.")))?;
        let report: StatusReport = serde_json::from_value(Value::Object(body))
            .map_err(|error| AppError::invalid(format!("The status is not valid: {:.300}.", error.to_string())))?;
        let status = self.reporter.report(&self.repository, sha, report).await?;
        Ok((StatusCode::CREATED, Json(bodies::status(&self.url(), &status))).into_response())
    }

    async fn list(&self, name: &str) -> Result<Response, Problem> {
        let sha = self.reporter.commit(&self.repository, name).await?;
        let paging = Paging::parse(self.head.uri.query());
        let range = (i64::from(paging.offset()), i64::from(paging.per_page) + 1);
        let statuses = self.reporter.list(&self.repository, &sha, range).await?;
        let page = statuses.iter().take(paging.per_page as usize).map(|status| bodies::status(&self.url(), status));
        Ok(self.page(page.collect(), paging, statuses.len() > paging.per_page as usize))
    }

    async fn combine(&self, name: &str) -> Result<Response, Problem> {
        let sha = self.reporter.commit(&self.repository, name).await?;
        let paging = Paging::parse(self.head.uri.query());
        let latest = self.reporter.latest(&self.repository, &sha).await?;
        let page = latest.iter().skip(paging.offset() as usize).take(paging.per_page as usize);
        let body = json!({
            "state": bodies::combined_state(&latest),
            "total_count": latest.len(),
            "statuses": page.map(|status| bodies::status(&self.url(), status)).collect::<Value>(),
            "repository": self.repository_body(),
            "commit_url": format!("{}/commits/{sha}", self.url()),
            "url": format!("{}/commits/{sha}/status", self.url()),
            "sha": sha,
        });
        Ok(self.page(body, paging, latest.len() > (paging.offset() + paging.per_page) as usize))
    }

    async fn commit(&self, name: &str) -> Result<Response, Problem> {
        let commit = self.reporter.commit_object(&self.repository, name).await?;
        Ok(Json(bodies::commit(&self.url(), &self.repository, &commit)).into_response())
    }

    fn page(&self, body: Value, paging: Paging, has_more: bool) -> Response {
        let links = paging.links(&format!("{}{}", self.origin, self.head.uri.path()), has_more);
        (AppendHeaders(links.map(|links| (LINK, links))), Json(body)).into_response()
    }

    fn repository_body(&self) -> Value {
        bodies::repository(&self.url(), &self.repository)
    }

    fn url(&self) -> String {
        format!("{}{PREFIX}/repos/{}", self.origin, self.repository.identity.name)
    }
}

/// The server's base URL. Unless it is configured, the address that the client used is the one that it can reach.
fn origin(state: &WebState, head: &Parts, server_url: &str) -> String {
    let host = head.headers.get(HOST).and_then(|host| host.to_str().ok());
    match (state.public_url.trim_end_matches('/'), host, server_url.split_once("://")) {
        ("", Some(host), Some((scheme, _))) => format!("{scheme}://{host}"),
        ("", ..) => server_url.to_owned(),
        (configured, ..) => configured.to_owned(),
    }
}

fn unknown_route() -> Problem {
    AppError::not_found("Not Found: of GitHub's API, surehook serves only commits and their statuses.").into()
}

/// Keeps the status and headers of a problem, with a body in GitHub's format.
fn error_response(problem: Problem) -> Response {
    let message = format!("{} {}", problem.detail, problem.hint.as_deref().unwrap_or_default()).trim_end().to_owned();
    let (mut head, _) = problem.into_response().into_parts();
    head.headers.remove(CONTENT_TYPE);
    let mut body = json!({ "message": message, "status": head.status.as_str() });
    if head.status == StatusCode::UNPROCESSABLE_ENTITY {
        body["errors"] = json!([{ "resource": "Status", "code": "custom", "message": message }]);
    }
    (head, Json(body)).into_response()
}
