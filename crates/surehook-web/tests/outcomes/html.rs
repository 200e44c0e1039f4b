//! Reads the text and the buttons of the dashboard's pages, and presses a button.

use super::commands::ActionResponse;
use super::stage::Stage;
use crate::browser::{filled_form, unescape};

/// A form that posts, and the text of its button.
pub(super) struct Button {
    pub(super) label: String,
    pub(super) path: String,
    form: String,
}

/// The content of a page, without the navigation. It is empty if the page does not exist.
pub(super) async fn page(stage: &Stage<'_>, path: &str) -> String {
    let response = stage.browser.respond("GET", &format!("/-/{path}"), "").await;
    if response.status == 404 {
        return String::new();
    }
    assert_eq!(response.status, 200, "{path}: {response:?}");
    element(&String::from_utf8_lossy(&response.body), "<main").to_owned()
}

/// The first element whose start tag begins with `start`, or nothing.
pub(super) fn element<'a>(html: &'a str, start: &str) -> &'a str {
    elements(html, start).first().unwrap_or(&"")
}

pub(super) fn elements<'a>(html: &'a str, start: &str) -> Vec<&'a str> {
    let name = start[1..].split([' ', '>']).next().unwrap();
    let mut found = Vec::new();
    for (offset, _) in html.match_indices(start) {
        let rest = &html[offset..];
        let mut depth = 0;
        for (position, _) in rest.match_indices('<') {
            let tag = rest[position + 1..].split([' ', '>']).next().unwrap();
            if tag == name {
                depth += 1;
            } else if tag.strip_prefix('/') == Some(name) {
                depth -= 1;
            }
            if depth == 0 {
                found.push(&rest[..position + tag.len() + "<>".len()]);
                break;
            }
        }
    }
    found
}

/// The text without buttons, with ` | ` between blocks and badges.
pub(super) fn text(html: &str) -> String {
    let mut html = html.to_owned();
    for (start, replacement) in [("<form", ""), ("<a class=\"button", ""), ("<time", "&lt;time&gt;")] {
        while let Some(found) = elements(&html, start).first().map(|found| (*found).to_owned()) {
            html = html.replace(&found, replacement);
        }
    }

    let mut blocks = vec![String::new()];
    for part in html.split('<').skip(1) {
        let (tag, content) = part.split_once('>').unwrap();
        let name = tag.trim_start_matches('/').split(' ').next().unwrap();
        if !["a", "bdi", "code"].contains(&name) {
            blocks.push(String::new());
        }
        *blocks.last_mut().unwrap() += &unescape(content);
    }
    let blocks: Vec<&str> = blocks.iter().map(|block| block.trim()).filter(|block| !block.is_empty()).collect();
    blocks.join(" | ")
}

pub(super) fn buttons(html: &str) -> Vec<Button> {
    let mut buttons = Vec::new();
    for form in elements(html, "<form").into_iter().filter(|form| form.contains("method=\"post\"")) {
        let action = form.split_once(" action=\"").unwrap().1.split('"').next().unwrap();
        let label = text(element(form, "<button"));
        buttons.push(Button { label, path: unescape(action), form: filled_form(form, action, &[]) });
    }
    buttons
}

impl Button {
    pub(super) async fn press(&self, stage: &Stage<'_>) -> ActionResponse {
        let response = stage.browser.respond("POST", &format!("/-/{}", self.path), &self.form).await;
        let body = String::from_utf8_lossy(&response.body);
        let text = match response.status {
            200 => format!("accepted  {}", text(element(element(&body, "<div class=\"notice"), "<strong"))),
            // Any page shows the notices of a redirect, and this one is cheap.
            303 => format!(
                "accepted  {}",
                text(element(&page(stage, "jobs").await, "<div class=\"stack\" role=\"status\""))
            ),
            400..500 => format!("refused {}  {}", response.status, text(element(&body, "<div id=\"problem\""))),
            _ => panic!("{}: {response:?}", self.path),
        };
        ActionResponse { is_accepted: response.status < 400, text: stage.normalize(text.trim_end()) }
    }
}
