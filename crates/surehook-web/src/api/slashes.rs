//! Accepts a repository name whose slashes are not escaped, because proxies such as nginx decode `%2F`.

use std::sync::LazyLock;

use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use serde_json::json;

use super::PREFIX;

/// The collections whose members are named like repositories.
const NOUNS: [&str; 3] = ["repositories", "remotes", "trash"];

/// A route below a repository's name.
struct Route {
    method: String,
    noun: String,
    /// The segments after the name.
    suffix: Vec<String>,
}

static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    let document = json!(super::operations().into_openapi());
    let mut routes = Vec::new();
    for (path, operations) in document["paths"].as_object().into_iter().flatten() {
        let segments: Vec<String> = path.split('/').skip(1).map(str::to_owned).collect();
        let [noun, _name, suffix @ ..] = &segments[..] else { continue };
        for (method, _) in operations.as_object().into_iter().flatten() {
            routes.push(Route { method: method.to_uppercase(), noun: noun.clone(), suffix: suffix.to_vec() });
        }
    }
    routes
});

/// Escapes those slashes before `router` sees the request.
pub fn accept_unescaped_slashes(router: Router) -> Router {
    Router::new().fallback_service(router).layer(map_request(rewrite))
}

async fn rewrite(mut request: Request) -> Request {
    if let Some(path) = escape_name(request.method().as_str(), request.uri().path()) {
        let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
        if let Ok(uri) = format!("{path}{query}").parse::<axum::http::Uri>() {
            *request.uri_mut() = uri;
        }
    }
    request
}

/// The route with the longest suffix wins, so `GET team/events` lists the events of `team`. `team/events.git` names the
/// repository.
fn escape_name(method: &str, path: &str) -> Option<String> {
    let (noun, rest) = path.strip_prefix(PREFIX)?.strip_prefix('/')?.split_once('/')?;
    let segments: Vec<&str> = rest.split('/').collect();
    if !NOUNS.contains(&noun) || segments.len() < 2 || segments[0].contains('%') || segments.contains(&"") {
        return None;
    }
    let method = if method == "HEAD" { "GET" } else { method };
    let name_length = |route: &Route| {
        let length = segments.len().checked_sub(route.suffix.len()).filter(|length| *length > 0)?;
        let mut pairs = route.suffix.iter().zip(&segments[length..]);
        pairs.all(|(wanted, given)| wanted.starts_with('{') || wanted.as_str() == *given).then_some(length)
    };
    let routes = ROUTES.iter().filter(|route| route.method == method && route.noun == noun);
    let (name, suffix) = segments.split_at(routes.filter_map(name_length).min()?);
    let suffix: String = suffix.iter().map(|segment| format!("/{segment}")).collect();
    Some(format!("{PREFIX}/{noun}/{}{suffix}", name.join("%2F")))
}
