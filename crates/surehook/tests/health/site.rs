//! A running installation that shell scripts break and repair.

use std::process::Command;
use std::time::Duration;

use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::{Running, World, program};

/// The scripts run in a clone of the hosted repository `app`.
const PRELUDE: &str = r#"
surehook() { "$PROGRAM" "$@"; }
sql() { psql --no-psqlrc --quiet --tuples-only --no-align --set ON_ERROR_STOP=1 --command "$1" "$SUREHOOK_DATABASE_URL"; }
wait_until() { for _ in $(seq 1000); do [ "$(sql "$1")" = t ] && return; sleep 0.1; done; echo "never true: $1" >&2; exit 1; }
drained() { wait_until 'SELECT count(*) = 0 FROM outbox_lanes WHERE ready_at IS NOT NULL'; }
commit() { git commit --quiet --allow-empty --message "$(date +%N)"; }
push() { commit; git push --quiet "${1:-origin}" HEAD:refs/heads/main; }
add_endpoint() { surehook endpoint add "$@" --allow-private --secret s; }
# Waits for a failed attempt, and moves the start of the failure back by two minutes.
keep_failing() {
    wait_until 'SELECT count(*) > 0 FROM outbox_lanes WHERE last_error IS NOT NULL AND ready_at IS NOT NULL'
    sql "UPDATE outbox_lanes SET first_tried_at = now() - interval '2 minutes' WHERE first_tried_at IS NOT NULL"
}
# age TABLE COLUMN: keeps a time ten minutes in the past, whatever the server writes.
age() {
    sql "CREATE FUNCTION age_$1() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN NEW.$2 = now() - interval '10 minutes'; RETURN NEW; END \$\$;
         CREATE TRIGGER age BEFORE UPDATE ON $1 FOR EACH ROW WHEN (NEW.$2 IS NOT NULL) EXECUTE FUNCTION age_$1(); UPDATE $1 SET $2 = $2"
}
unage() { sql "DROP FUNCTION age_$1 CASCADE"; }
# reject STATEMENT TABLE CONDITION: makes such statements fail until unreject.
reject() {
    sql "CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS \$\$ BEGIN RAISE 'the index is corrupt' USING ERRCODE = 'XX002'; END \$\$;
         CREATE TRIGGER reject BEFORE $1 ON $2 FOR EACH ROW WHEN ($3) EXECUTE FUNCTION reject()"
}
unreject() { sql 'DROP FUNCTION reject CASCADE'; }
field() { sed -n 's/.*"'"$1"'": *"\([^"]*\)".*/\1/p'; }
hook() { curl --silent --data '{}' --header "X-Gitlab-Token: $1" "$SERVER/-/hooks/$(sql 'SELECT repository_id FROM remotes')"; }
APP=$SUREHOOK_DATA/repositories/app.git
export GIT_AUTHOR_NAME=A GIT_AUTHOR_EMAIL=a@example.com GIT_COMMITTER_NAME=A GIT_COMMITTER_EMAIL=a@example.com
"#;

pub(super) struct Site {
    pub(super) server: Running,
    /// The only process that delivers.
    pub(super) worker: Option<Running>,
    /// `$RECEIVER/NNN` responds with the status NNN, and any other path with 200.
    pub(super) receiver: Receiver,
    pub(super) world: World,
}

impl Site {
    /// Starts a server and a worker, with the repository `app`. `config` is added to their configuration.
    pub(super) async fn start(config: &str) -> Self {
        let mut world = World::new().await;
        world.enable_loop_control();
        world.set_timing("retention_catch_up", Duration::from_secs(1));
        for name in ["health", "alerting", "scan", "builds"] {
            world.set_loop_interval(name, Duration::from_millis(300));
        }
        for (process, workers) in [("serve", 0), ("worker", 1)] {
            let text = format!("{config}\n[worker]\ncount = {workers}\npoll_ms = 200\n[follow]\nalert_after_s = 1\n");
            std::fs::write(world.data().join(format!("{process}.toml")), text).unwrap();
        }
        let status = |path: &str| path.get(1..4).and_then(|code| code.parse().ok()).unwrap_or(200);
        let receiver = Receiver::start(move |request| MockResponse::status(status(&request.path))).await;
        let server = start(&world, "serve");
        world.checkout(&world.repository(&server, "app")).await;
        let mut site = Self { server, worker: None, receiver, world };
        site.start_worker();
        site
    }

    pub(super) fn start_worker(&mut self) {
        self.worker = Some(start(&self.world, "worker"));
    }

    /// Runs a script, which must succeed, and returns its output.
    pub(super) fn run(&self, script: &str) -> String {
        let output = Command::new("sh")
            .args(["-ec", &format!("{PRELUDE}{script}")])
            .current_dir(self.world.git.path().join("work"))
            .envs([("PROGRAM", program()), ("SUREHOOK_CONFIG", "/dev/null"), ("GIT_CONFIG_GLOBAL", "/dev/null")])
            .env("SUREHOOK_DATABASE_URL", &self.world.database_url)
            .env("SUREHOOK_DATA", self.world.data())
            .env("SERVER", format!("http://{}", self.server.address))
            .env("RECEIVER", format!("http://{}", self.receiver.address()))
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}

fn start(world: &World, process: &str) -> Running {
    let config = world.data().join(format!("{process}.toml"));
    world.start_with(&world.database_url, &[process, "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()])
}
