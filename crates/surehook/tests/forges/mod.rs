//! Forge connections, through commands and servers. The tests of their rules are in `surehook-app` and `surehook-web`.

mod apps;
mod commands;
mod costs;
mod faults;
mod servers;
mod small_disk;

use std::cell::RefCell;
use std::collections::HashSet;

use serde_json::Value;
use surehook_testkit::forge::{Dialect, MockForge, TOKEN};

use crate::world::{Running, World};

/// An installation and a forge.
struct Site {
    world: World,
    mock: MockForge,
    dialect: Dialect,
    seen: RefCell<HashSet<String>>,
}

impl Site {
    async fn new(dialect: Dialect) -> Self {
        let (world, mock) = (World::new().await, MockForge::start(dialect).await);
        std::fs::write(world.data().join("token"), TOKEN).unwrap();
        Self { world, mock, dialect, seen: RefCell::default() }
    }

    /// Creates a repository with one commit and these tags, and returns its id.
    fn create(&self, name: &str, tags: &[&str]) -> i64 {
        let id = self.mock.create(name);
        self.mock.commit(name, "main");
        for tag in tags {
            self.mock.git(name, ["tag", tag, "main"]);
        }
        id
    }

    /// Splits a command line, and fills in `{token}`, `{url}` and `{forge}`, which stands for both and the kind.
    fn arguments(&self, line: &str) -> Vec<String> {
        let line =
            line.replace("{forge}", &format!("--kind {} --url {{url}} --token-file {{token}}", self.dialect.name()));
        let (url, token) = (self.mock.url(), self.world.data().join("token"));
        line.split(' ').map(|word| word.replace("{url}", &url).replace("{token}", token.to_str().unwrap())).collect()
    }

    fn command(&self, line: &str) -> std::process::Command {
        let mut command = self.world.command(&self.world.database_url, &[]);
        command.args(self.arguments(line));
        command
    }

    fn run(&self, line: &str) -> Value {
        self.world.json(&Vec::from_iter(self.arguments(line).iter().map(String::as_str)))
    }

    fn assert_fails(&self, line: &str, expected: &str) {
        let output = self.command(line).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected) && !error.contains(TOKEN), "{line}: {error}");
    }

    fn sync(&self) -> Value {
        self.run("forge sync acme")
    }

    fn id(&self, name: &str) -> Value {
        self.run(&format!("repo remotes {name}"))["repository_id"].clone()
    }

    /// The push events since the last call, sorted, as `REPOSITORY created|updated|forced|deleted REF`.
    async fn events(&self) -> Vec<String> {
        let sql = "SELECT payload FROM outbox_events WHERE event_type = 'RepositoryPushed'";
        let mut events = Vec::new();
        for row in self.world.sql.query(sql, &[]).await.unwrap() {
            let event: Value = serde_json::from_slice(row.get(0)).unwrap();
            if self.seen.borrow_mut().insert(event["event_id"].to_string()) {
                let change = ["created", "deleted", "forced"].into_iter().find(|flag| event[*flag] == true);
                let (name, short) =
                    (event["repository"]["name"].as_str(), event["ref"].as_str().unwrap().rsplit('/').next());
                events.push(format!("{} {} {}", name.unwrap(), change.unwrap_or("updated"), short.unwrap()));
            }
        }
        events.sort();
        events
    }

    /// Points the forge's webhook at a server. `added` is the output of `forge add`.
    fn set_hook(&self, server: &Running, added: &Value) {
        let url = format!("http://{}/-/hooks/{}", server.address, added["connection_id"].as_str().unwrap());
        self.mock.set_hook(&url, added["hook_secret"].as_str().unwrap());
    }

    fn serve(&self, follow_settings: &str) -> Running {
        let config = self.world.data().join("surehook.toml");
        std::fs::write(&config, format!("[alerts]\nevery_s = 1\n[follow]\n{follow_settings}\n")).unwrap();
        let arguments = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
        self.world.start_with(&self.world.database_url, &arguments)
    }
}
