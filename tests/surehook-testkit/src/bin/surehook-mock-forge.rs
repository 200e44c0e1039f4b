//! The mock forge, for tests and benchmarks in other languages: `surehook-mock-forge github|gitea|gitlab`.
//!
//! It prints its URL and token as a line of JSON, then responds to each command on standard input with another.

use std::time::Duration;

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_testkit::forge::{Dialect, MockForge, Run, RunOutcome, TOKEN, TokenKind};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let kind = std::env::args().nth(1).unwrap_or_default();
    let dialect = Dialect::ALL.into_iter().find(|dialect| dialect.name() == kind).expect("github, gitea or gitlab");
    let forge = MockForge::start(dialect).await;
    println!("{}", json!({ "url": forge.url(), "token": TOKEN }));
    let mut line = String::new();
    while std::io::stdin().read_line(&mut line).is_ok_and(|length| length > 0) {
        println!("{}", run(&forge, &Vec::from_iter(line.split_whitespace())).await);
        line.clear();
    }
}

async fn run(forge: &MockForge, command: &[&str]) -> Value {
    match *command {
        ["create", name] => return json!(forge.create(name)),
        ["fork", source, name] => return json!(forge.fork(source, name)),
        ["commit", name, branch] => return json!(forge.commit(name, branch)),
        ["branch", name, branch] => return json!(forge.git(name, ["branch", branch, "main"])),
        ["pull", name, head] => return json!(forge.open_pull(name, head, SignedDuration::ZERO)),
        ["pull", name, head, age] => {
            return json!(forge.open_pull(name, head, seconds(age).try_into().expect("a short duration")));
        }
        ["path", name] => return json!(forge.path(name)),
        ["send-hook", event, body] => return json!(forge.send_hook(event, body).await.status),
        ["counts"] => {
            let counts = forge.counts();
            return json!({ "api": counts.api, "charged": counts.charged, "git": counts.git, "refused": counts.refused });
        }
        ["publish", name] => forge.update(name, |repository| repository.is_private = false),
        ["archive", name] => forge.update(name, |repository| repository.is_archived = true),
        ["size", name, kib] => forge.update(name, |repository| repository.size_kib = kib.parse().expect("KiB")),
        ["age", name, age] => forge.update(name, |repository| {
            repository.created_at -= seconds(age);
            repository.activity_at -= seconds(age);
        }),
        ["pack-delay", name, delay] => forge.update(name, |repository| repository.pack_delay = Some(seconds(delay))),
        ["status", name, sha, context, state] => forge.add_status(name, sha, context, state),
        ["check-run", name, sha, run, conclusion] => forge.set_check_run(name, sha, run, Some(conclusion)),
        ["run", name, sha, workflow, event, branch, outcome] => {
            let outcome = if outcome == "queued" { RunOutcome::Queued } else { RunOutcome::Passed };
            forge.add_run(name, sha, Run { workflow, event, branch }, outcome);
        }
        ["workflow", name, workflow, state] => forge.update(name, |repository| {
            repository.workflows.insert(workflow.into(), state.into());
        }),
        ["clock-behind", time] => forge.set_clock_offset(-SignedDuration::from_secs(time.parse().expect("seconds"))),
        ["token-kind", "classic"] => forge.set_token_kind(TokenKind::Classic),
        ["token-kind", "fine-grained"] => forge.set_token_kind(TokenKind::FineGrained),
        ["latency", ms] => forge.set_api_latency(Duration::from_millis(ms.parse().expect("milliseconds"))),
        ["hook", url, secret] => forge.set_hook(url, secret),
        ["pass-time", time] => forge.pass_time(seconds(time)),
        ["omit-retry-after"] => forge.omit_retry_after(),
        ["throttle", time] => forge.throttle(seconds(time)),
        _ => panic!("unknown command {command:?}"),
    }
    Value::Null
}

fn seconds(text: &str) -> Duration {
    Duration::from_secs(text.parse().expect("seconds"))
}
