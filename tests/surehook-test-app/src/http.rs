//! Requests to the router, without a socket.

use std::net::Ipv4Addr;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, Request};
use serde_json::Value;
use surehook_app::App;
use surehook_app::access::tokens;
use surehook_core::listener::Peer;
use tower::ServiceExt as _;

use crate::{TestApp, request};

/// A response with its whole body.
#[derive(Debug)]
pub struct TestResponse {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl TestResponse {
    /// The body as JSON, or `null` if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

impl TestApp {
    /// Sets the routes. They are an argument so that the tests of the use cases do not have to compile them.
    pub fn with_router(self, router: impl FnOnce(App) -> Router) -> Self {
        Self { router: router(self.app.clone()), ..self }
    }

    /// Creates a token from the API's JSON, such as `{"is_admin": true}`, and returns its value.
    pub async fn token(&self, grants: Value) -> String {
        tokens::create(&self.app, request(grants)).await.expect("the token is created").token
    }

    /// Sends a request from a loopback address.
    pub async fn send(&self, mut request: Request<Body>) -> TestResponse {
        request.extensions_mut().insert(Peer(Ipv4Addr::LOCALHOST.into()));
        let Ok(response) = self.router.clone().oneshot(request).await;
        let (head, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.expect("the body is complete");
        TestResponse { status: head.status.as_u16(), headers: head.headers, body }
    }

    /// Sends a request with a bearer token, and with a JSON body if one is given.
    pub async fn call(&self, token: &str, method: &str, path: &str, body: Option<&Value>) -> TestResponse {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "127.0.0.1")
            .header("authorization", format!("Bearer {token}"));
        let request = match body {
            Some(json) => request.header("content-type", "application/json").body(json.to_string().into()),
            None => request.body(Body::empty()),
        };
        self.send(request.expect("a valid request")).await
    }
}
