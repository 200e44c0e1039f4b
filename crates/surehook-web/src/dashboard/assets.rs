//! Serves the embedded styles and scripts. Their URLs contain a hash, so browsers can cache them permanently.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use maud::{Html, html};
use sha2::{Digest as _, Sha256};

const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Name, media type and content. Style sheets apply in this order.
const FILES: &[(&str, &str, &str)] = &[
    ("base.css", CSS, include_str!("assets/base.css")),
    ("layout.css", CSS, include_str!("assets/layout.css")),
    ("components.css", CSS, include_str!("assets/components.css")),
    ("pushes.css", CSS, include_str!("assets/pushes.css")),
    ("forms.css", CSS, include_str!("assets/forms.css")),
    ("charts.css", CSS, include_str!("assets/charts.css")),
    ("charts.js", SCRIPT, include_str!("assets/charts.js")),
    ("errors.js", SCRIPT, include_str!("assets/errors.js")),
    ("forms.js", SCRIPT, include_str!("assets/forms.js")),
    ("live.js", SCRIPT, include_str!("assets/live.js")),
    ("main.js", SCRIPT, include_str!("assets/main.js")),
    ("morph.js", SCRIPT, include_str!("assets/morph.js")),
    ("page.js", SCRIPT, include_str!("assets/page.js")),
    ("theme.js", SCRIPT, include_str!("assets/theme.js")),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
];

static VERSION: LazyLock<String> = LazyLock::new(|| {
    let hash = FILES.iter().fold(Sha256::new(), |hash, (.., content)| hash.chain_update(content));
    hex::encode(&hash.finalize()[..6])
});

pub(super) fn url(name: &str) -> String {
    format!("assets/{}/{name}", *VERSION)
}

/// The elements that load the assets.
pub(super) fn head() -> Html {
    html! {
        link rel="icon" href=(url("icon.svg"));
        @for (name, media_type, _) in FILES {
            @if *media_type == CSS { link rel="stylesheet" href=(url(name)); }
        }
        script src=(url("theme.js")) {}
        script type="module" src=(url("main.js")) blocking="render" {}
    }
}

pub(super) async fn serve(Path((version, name)): Path<(String, String)>) -> Response {
    let Some(&(_, media_type, content)) = FILES.iter().find(|(known, ..)| *known == name) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    // During a rolling upgrade, the page may have come from a node with another version.
    let caching = if version == *VERSION { "public, max-age=31536000, immutable" } else { "no-store" };
    ([(CONTENT_TYPE, media_type), (CACHE_CONTROL, caching)], content).into_response()
}
