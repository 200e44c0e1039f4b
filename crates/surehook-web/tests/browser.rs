//! A client of the dashboard.

use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};
use surehook_test_app::{TestApp, TestResponse};

/// Somebody who is signed in to the dashboard.
pub(crate) struct Browser<'a> {
    test: &'a TestApp,
    cookie: String,
}

impl<'a> Browser<'a> {
    /// Signs in as an administrator.
    pub(crate) async fn sign_in(test: &'a TestApp) -> Self {
        Self::with_token(test, json!({ "is_admin": true })).await
    }

    pub(crate) async fn with_token(test: &'a TestApp, grants: Value) -> Self {
        Self::submit_token(test, grants, "").await.0
    }

    /// Opens a page without a session, and signs in where that leads. Returns the target of the final redirect.
    pub(crate) async fn follow_link(test: &'a TestApp, grants: Value, path: &str) -> (Self, String) {
        let response = Self { test, cookie: String::new() }.send("GET", path, "").await;
        let (_, query) = response.headers["location"].to_str().unwrap().split_once("sign-in?").unwrap();
        Self::submit_token(test, grants, query).await
    }

    async fn submit_token(test: &'a TestApp, grants: Value, fields: &str) -> (Self, String) {
        let token = test.token(grants).await;
        let anonymous = Self { test, cookie: String::new() };
        let response = anonymous.submit("/-/sign-in", &format!("token={token}&{fields}")).await;
        let [cookie, target] = ["set-cookie", "location"].map(|name| response.headers[name].to_str().unwrap());
        (Self { test, cookie: cookie.split(';').next().unwrap().to_owned() }, target.to_owned())
    }

    /// The HTML of a page.
    pub(crate) async fn page(&self, path: &str) -> String {
        String::from_utf8(self.send("GET", path, "").await.body.to_vec()).unwrap()
    }

    pub(crate) async fn submit(&self, path: &str, form: &str) -> TestResponse {
        self.send("POST", path, form).await
    }

    /// Posts a form that must be refused, and returns the page with the error.
    pub(crate) async fn refusal(&self, path: &str, form: &str) -> String {
        let response = self.respond("POST", path, form).await;
        assert!(response.status >= 400, "{path}: {response:?}");
        String::from_utf8_lossy(&response.body).into_owned()
    }

    /// The request must succeed or redirect.
    async fn send(&self, method: &str, path: &str, form: &str) -> TestResponse {
        let response = self.respond(method, path, form).await;
        assert!(response.status < 400, "{path}: {response:?}");
        response
    }

    async fn respond(&self, method: &str, path: &str, form: &str) -> TestResponse {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "127.0.0.1")
            .header("sec-fetch-site", "same-origin")
            .header("content-type", "application/x-www-form-urlencoded")
            .header("cookie", &self.cookie);
        self.test.send(request.body(Body::from(form.to_owned())).unwrap()).await
    }
}
