//! The dashboard: server-rendered pages under `/-/`, a prefix that no repository name can have.
//!
//! A handler in `pages` takes a `Visit`, calls use cases and returns a screen or a redirect. `dispatch` checks the
//! session and the CSRF token first. Markup comes only from maud, which escapes every value.

mod assets;
mod dispatch;
mod incoming;
mod layout;
mod links;
mod pages;
mod params;
mod screen;
mod security;
mod sign_in;
mod ui;
mod visit;

use axum::Router;
use axum::middleware::map_response;
use axum::response::Redirect;
use axum::routing::get;

pub use self::links::push_url;
use super::WebState;

pub(super) fn router() -> Router<WebState> {
    let home = get(|| async { Redirect::to("-/") });
    pages::routes()
        .merge(sign_in::routes())
        .route("/", home.clone())
        .route("/-", home)
        .route("/-/assets/{version}/{name}", get(assets::serve))
        .route_layer(map_response(security::add_headers))
}
