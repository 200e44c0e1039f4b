//! Signing in with a token or a one-time link, and signing out.

use axum::Router;
use axum::response::{self, IntoResponse, Response};
use axum::routing::get;
use http::header::SET_COOKIE;
use maud::{Html, html};
use surehook_app::AppError;
use surehook_app::access::sessions;

use super::dispatch::action;
use super::incoming::Incoming;
use super::layout;
use super::screen::{PageResult, Reply, Screen};
use super::ui::{self, Field};
use super::visit::Visit;
use super::{links, security};
use crate::{WebState, status_of};

pub(super) fn routes() -> Router<WebState> {
    Router::new().route("/-/sign-in", get(show).post(submit)).route("/-/sign-out", action(sign_out))
}

/// Opening a link does not use it up, because chat programs and browsers fetch links for previews.
async fn show(request: Incoming) -> response::Html<String> {
    let Some(code) = request.params.optional("code") else { return form(&request, token_fields(None)) };
    let fields = html! {
        p.muted { "This link signs this browser in as an administrator. It works once." }
        input type="hidden" name="code" value=(code);
        button.primary autofocus { "Open the dashboard" }
    };
    form(&request, fields)
}

async fn submit(request: Incoming) -> Response {
    let Incoming { state, params, headers, .. } = &request;
    let started = async {
        let suffix = sessions::cookie_suffix(state.system()).await?;
        let secret = match params.optional("code") {
            Some(code) => sessions::sign_in_with_link(state.system(), &code).await?,
            None => sessions::sign_in(state.system(), params.text("token")).await?,
        };
        Ok::<_, AppError>(security::session_cookie(&suffix, secret, headers, &state.public_url))
    };
    match started.await {
        Ok(cookie) => {
            let next = links::local(params.text("next")).unwrap_or(links::HOME);
            ([(SET_COOKIE, cookie)], request.redirect(next)).into_response()
        }
        Err(error) => (status_of(&error), form(&request, token_fields(Some(&error)))).into_response(),
    }
}

async fn sign_out(visit: Visit) -> PageResult {
    visit.session.end(visit.request.state.system()).await?;
    Ok(Reply::redirect("sign-in"))
}

fn form(request: &Incoming, fields: Html) -> response::Html<String> {
    let body = html! {
        div.card {
            form.stack method="post" action="sign-in" {
                input type="hidden" name="next" value=(request.params.text("next"));
                (fields)
            }
        }
    };
    response::Html(layout::standalone(request, &Screen::new("Sign in").body(body)))
}

fn token_fields(error: Option<&AppError>) -> Html {
    let token =
        Field::new("token", "Access token").hint("A token that surehook has issued. A forge's token does not work.");
    html! {
        (token.required().error(error).password())
        button.primary { "Sign in" }
        p.muted { "For a one-time link instead, run this on the server:" }
        (ui::code("surehook dashboard"))
    }
}
