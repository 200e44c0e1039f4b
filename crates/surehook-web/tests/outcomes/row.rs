//! Records one state: what the API and the pages say, what they offer, and the response to each action.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::commands::{self, ActionResponse, Actor};
use super::html::{self, Button};
use super::json::{fields, strings};
use super::stage::{Source, Stage};
use super::states::State;

/// Marks an offer that surehook does not keep.
pub(super) const DISAGREES: &str = "DISAGREES";

/// `delivery retry` stands for the API's route of that name. At a deploy hook, `--force` is a rollback.
const DELIVERY_COMMANDS: [&str; 9] = [
    "delivery redeliver THIS",
    "delivery redeliver THIS --new-id",
    "delivery redeliver THIS --force",
    "delivery retry THIS",
    "delivery skip THIS",
    "dlq replay THIS",
    "dlq replay THIS --new-id",
    "dlq replay THIS --force",
    "dlq dismiss THIS",
];
const ENDPOINT_COMMANDS: [&str; 6] = [
    "endpoint retry hook",
    "endpoint test hook",
    "endpoint test hook --force",
    "endpoint pause hook",
    "endpoint resume hook",
    "endpoint remove hook",
];

struct Row<'a> {
    stage: &'a Stage<'a>,
    text: String,
    /// The commands that a sentence has advised to the present actor.
    advised: Vec<String>,
    /// Each with the name of its page.
    buttons: Vec<(&'static str, Button)>,
}

pub(super) async fn record(stage: &Stage<'_>, state: State) -> String {
    let mut row = Row { stage, text: String::new(), advised: Vec::new(), buttons: Vec::new() };
    stage.save("row").await;
    row.line("received", &stage.received().join(", "));

    if stage.source == Source::Pushes {
        row.status().await;
    }
    row.delivery(Actor::Administrator).await;
    row.explanation().await;
    row.endpoint(Actor::Administrator).await;
    row.pages(state).await;
    row.dead_letters().await;
    row.press_buttons().await;
    row.perform_commands(Actor::Administrator, state).await;

    if stage.has_owner {
        row.text += "\nas the owner\n";
        row.delivery(Actor::Owner).await;
        row.endpoint(Actor::Owner).await;
        row.perform_commands(Actor::Owner, state).await;
    }
    row.text
}

impl Row<'_> {
    fn line(&mut self, label: &str, content: &str) {
        if !content.is_empty() {
            self.text += &format!("{label:<15}{}\n", self.stage.normalize(content));
        }
    }

    /// Also notes the commands that the response advises.
    async fn get(&mut self, actor: Actor, route: &str) -> Option<Value> {
        let response = self.stage.get(actor, route).await?;
        self.advised.extend(commands::advised(self.stage, &response));
        Some(response)
    }

    /// What `surehook status` reads.
    async fn status(&mut self) {
        let route = format!("commits/{}/progress", self.stage.subject_field("commit"));
        let progress = self.get(Actor::Administrator, &route).await.unwrap();
        let push = &progress["pushes"][0];
        let line = &push["endpoints"][0];

        self.line("status", line["detail"].as_str().unwrap_or_default());
        for note in strings(&line["notes"]) {
            self.line("", note);
        }
        self.line("  endpoint", &fields(line, |name| !["detail", "notes", "endpoint"].contains(&name)));
        self.line("  outcome", &fields(&push["outcome"], |_| true));

        let goals = [("build", "result"), ("delivery", "delivery_result"), ("deploy", "deploy_result")];
        let exits = goals.map(|(goal, field)| format!("{goal} {}", exit_of_wait(progress[field].as_str().unwrap())));
        self.line("  --wait", &exits.join(", "));
        self.line("", progress["explanation"].as_str().unwrap_or_default());
    }

    async fn delivery(&mut self, actor: Actor) {
        let route = format!("deliveries/{}", self.stage.subject_field("delivery_id"));
        let Some(delivery) = self.get(actor, &route).await else { return self.line("delivery", "not found") };

        let of_event = ["aggregate_name", "event_type", "webhook_name", "delivery_id", "seq"];
        let of_push = ["ref", "commit", "subject", "sequence", "author", "pusher"];
        let is_push = self.stage.source == Source::Pushes;
        self.line(
            "delivery",
            &fields(&delivery, |name| !(of_event.contains(&name) || is_push && of_push.contains(&name))),
        );
        for attempt in delivery["attempt_list"].as_array().into_iter().flatten() {
            self.line("  attempt", &fields(attempt, |name| ["attempt", "outcome", "ends", "error"].contains(&name)));
        }
    }

    /// What `surehook delivery explain` reads, or `dlq show` once the delivery has expired.
    async fn explanation(&mut self) {
        let id = self.stage.subject_field("delivery_id");
        let explanation = match self.get(Actor::Administrator, &format!("deliveries/{id}/explanation")).await {
            Some(explanation) => explanation,
            None => self.get(Actor::Administrator, &format!("dead-letters/{id}")).await.unwrap(),
        };

        let diagnosis = &explanation["diagnosis"];
        self.line("explain", diagnosis["summary"].as_str().unwrap());
        for sentences in [&diagnosis["waiting"]["message"], &diagnosis["cause"]["message"], &diagnosis["notes"]] {
            for sentence in strings(sentences) {
                self.line("", sentence);
            }
        }
        let codes = json!({
            "lane": explanation["lane"],
            "ahead": explanation["ahead"],
            "waiting": diagnosis["waiting"]["kind"],
            "cause": diagnosis["cause"]["kind"],
            "build": explanation["build"]["state"],
        });
        self.line("  fields", &fields(&codes, |_| true));
        self.line("  next", &strings(&explanation["next"]).join("; "));
    }

    async fn endpoint(&mut self, actor: Actor) {
        let Some(endpoint) = self.stage.get(actor, "endpoints/hook").await else { return };
        let shown = ["state", "state_reason", "health", "pending", "dead_letters"];
        self.line("endpoint", &fields(&endpoint, |name| shown.contains(&name)));
    }

    async fn pages(&mut self, state: State) {
        let stage = self.stage;

        let page = html::page(stage, &format!("events/{}", stage.subject_field("event_id"))).await;
        if stage.source != Source::Alerts {
            self.line("event page", &html::text(html::element(&page, "<h1")));
        }
        let label = if stage.source == Source::Alerts { "event page" } else { "" };
        self.line(label, &html::text(html::element(&page, "<ul class=\"issues\" aria-label=\"Endpoints\"")));
        self.offer("event", &page);

        let page = html::page(stage, &format!("deliveries/{}", stage.subject_field("delivery_id"))).await;
        let badges = html::elements(html::element(&page, "<div class=\"heading\""), "<span class=\"badge");
        let timeline = html::elements(html::element(&page, "<ol class=\"timeline\""), "<h3");
        self.line("delivery page", &html::text(&[badges, timeline].concat().concat()));
        self.offer("delivery", &page);

        if state.concerns_endpoint() {
            let page = html::page(stage, &format!("endpoints/{}", stage.endpoint_id)).await;
            self.line("endpoint page", &html::text(&html::elements(&page, "<div class=\"notice").concat()));
            self.offer("endpoint", &page);
        }
    }

    fn offer(&mut self, name: &'static str, page: &str) {
        for button in html::buttons(page) {
            if !["/rotate", "/check-builds"].iter().any(|verb| button.path.ends_with(verb)) {
                self.buttons.push((name, button));
            }
        }
    }

    /// The list of dead letters, and the review to which it leads.
    async fn dead_letters(&mut self) {
        let stage = self.stage;
        let filter = format!("?endpoint={}", stage.endpoint_id);
        let letters = stage.get(Actor::Administrator, &format!("dead-letters{filter}&state=dead")).await.unwrap();
        let Some(letter) = letters["items"].get(0) else { return };

        let list = html::page(stage, "dead-letters").await;
        let groups = html::elements(html::element(&list, "<ul class=\"issues\""), "<li");
        let group = groups.into_iter().find(|group| group.contains(&stage.endpoint_id)).unwrap_or_default();
        let mut texts = vec![html::text(html::element(group, "<strong"))];
        for link in html::elements(group, "<a class=\"button") {
            texts.push(link.split(['>', '<']).nth(2).unwrap().to_owned());
        }
        self.line("dead letters", &texts.join(" | "));

        let review = html::page(stage, &format!("dead-letters/replay{filter}")).await;
        self.line("  review", &html::text(html::element(&review, "<section class=\"card\"")));
        let labels: Vec<String> = html::buttons(&review).into_iter().map(|button| button.label).collect();
        self.line("", &labels.join(" | "));

        // The button starts a job, which is always accepted. The replay of the one letter shows whether it can be sent.
        if html::buttons(&review).iter().any(|button| button.path.starts_with("dead-letters/replay")) {
            self.advised.push(stage.normalize(&format!("dlq replay {}", letter["delivery_id"].as_str().unwrap())));
        } else if group.contains("Review and replay") {
            self.line("", &format!("{DISAGREES}: the review offers no replay"));
        }
    }

    /// Several pages can have a button for the same path, which is pressed once.
    async fn press_buttons(&mut self) {
        if !self.buttons.is_empty() {
            self.text += "buttons\n";
        }

        let mut responses: HashMap<String, ActionResponse> = HashMap::new();
        for (page, button) in std::mem::take(&mut self.buttons) {
            if !responses.contains_key(&button.path) {
                responses.insert(button.path.clone(), button.press(self.stage).await);
                self.stage.restore("row").await;
            }
            self.action(&[format!("+ {page} page: {}", button.label)], &responses[&button.path], true);
        }
    }

    /// Performs the usual commands and the advised ones, including those that a refusal advises.
    async fn perform_commands(&mut self, actor: Actor, state: State) {
        let mut commands = DELIVERY_COMMANDS.map(String::from).to_vec();
        if state.concerns_endpoint() {
            commands.extend(ENDPOINT_COMMANDS.map(String::from));
        }

        let mut responses: Vec<(String, ActionResponse)> = Vec::new();
        let mut position = 0;
        loop {
            for command in &self.advised {
                if !commands.contains(command) {
                    commands.push(command.clone());
                }
            }
            let Some(command) = commands.get(position) else { break };
            position += 1;

            let Some(response) = commands::perform(self.stage, actor, command).await else { continue };
            if response.is_accepted {
                self.stage.restore("row").await;
            } else {
                self.advised.extend(commands::in_sentence(&response.text));
            }
            responses.push((command.clone(), response));
        }

        self.text += "commands\n";
        let advised = std::mem::take(&mut self.advised);
        for same in responses.chunk_by(|(_, one), (_, other)| one.text == other.text) {
            let mark = |command| if advised.contains(command) { '+' } else { ' ' };
            let titles: Vec<String> = same.iter().map(|(command, _)| format!("{} {command}", mark(command))).collect();
            let is_offered = same.iter().any(|(command, _)| advised.contains(command));
            self.action(&titles, &same[0].1, is_offered);
        }
    }

    /// Actions that have got the same response.
    fn action(&mut self, titles: &[String], response: &ActionResponse, is_offered: bool) {
        for title in titles {
            self.text += &format!("  {title}\n");
        }
        for line in response.text.lines() {
            self.text += &format!("        {line}\n");
        }
        if is_offered && !response.is_accepted {
            self.text += &format!("        {DISAGREES}: it was offered\n");
        }
    }
}

/// What `surehook status --wait` does with a result.
fn exit_of_wait(result: &str) -> String {
    match result {
        "success" => "exits 0".to_owned(),
        "pending" | "not_pushed" => format!("waits ({result})"),
        _ => format!("exits 1 ({result})"),
    }
}
