//! The use cases that tests of several subjects call, with their results as the API's JSON.

use serde_json::Value;
use surehook_app::{AppError, endpoints};
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::Request;

/// An hour ago, as a time in a request.
pub(crate) const HOUR_AGO: i64 = 3_600_000;

/// Changes an endpoint's settings, and returns its view or the text of the error.
pub(crate) async fn try_set_endpoint(app: &TestApp, name: &str, settings: Value) -> Result<Value, String> {
    endpoints::update(&app.app, name, request(settings)).await.map(view).map_err(error_text)
}

pub(crate) async fn set_endpoint(app: &TestApp, name: &str, settings: Value) -> Value {
    try_set_endpoint(app, name, settings).await.unwrap()
}

pub(crate) async fn show_endpoint(app: &TestApp, name: &str) -> Value {
    view(endpoints::show(&app.app, name).await.unwrap())
}

pub(crate) async fn pause_endpoint(app: &TestApp, name: &str) {
    endpoints::pause(&app.app, name, endpoints::DEFAULT_PAUSE_REASON).await.unwrap();
}

/// The message of an error, and its hint on the next line.
pub(crate) fn error_text(error: AppError) -> String {
    match &error.hint {
        Some(hint) => format!("{error}\n{hint}"),
        None => error.to_string(),
    }
}

/// The warnings of a view.
pub(crate) fn warnings(view: &Value) -> Vec<&str> {
    view["warnings"].as_array().unwrap().iter().map(|warning| warning.as_str().unwrap()).collect()
}

/// The JSON body of each request.
pub(crate) fn payloads(requests: &[Request]) -> Vec<Value> {
    requests.iter().map(|request| serde_json::from_slice(&request.body).unwrap()).collect()
}
