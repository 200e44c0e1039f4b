//! Applies that could do harm. Each case runs locally and through a server.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use surehook_testkit::forge::{Counts, Dialect, MockForge};

use super::{failure, stdout};
use crate::world::{Running, World};

/// An installation, and the way in which commands reach it.
struct Site {
    /// Declared first, so that it stops before its database is dropped.
    server: Option<Running>,
    world: World,
    token: String,
}

impl Site {
    async fn new(is_remote: bool) -> Self {
        let world = World::new().await;
        let server = is_remote.then(|| world.serve());
        let token = world.json(&["token", "create", "--admin"])["token"].as_str().unwrap().to_owned();
        Self { server, world, token }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.world.command(&self.world.database_url, arguments);
        command.env("SUREHOOK_TOKEN", &self.token);
        if let Some(server) = &self.server {
            command.args(["--server", &format!("http://{}", server.address)]);
        }
        command
    }

    fn apply_command(&self, manifest: &str) -> Command {
        self.command(&["apply", "--json", "-f", self.world.write_beside("manifest.toml", manifest).to_str().unwrap()])
    }

    fn apply(&self, manifest: &str) -> Value {
        serde_json::from_str(&stdout(&mut self.apply_command(manifest))).unwrap()
    }

    fn start_apply(&self, manifest: &str) -> Child {
        self.apply_command(manifest).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Starts an apply, and returns while its commit of an endpoint that meets `condition` is waiting.
    async fn start_stalled_apply(&self, manifest: &str, condition: &str) -> Child {
        let stall = format!(
            "CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql
                 AS $$ BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NULL; END $$;
             CREATE CONSTRAINT TRIGGER stall AFTER INSERT OR UPDATE ON endpoints INITIALLY DEFERRED
                 FOR EACH ROW WHEN ({condition}) EXECUTE FUNCTION stall();
             SELECT pg_advisory_lock(7)"
        );
        self.world.sql.batch_execute(&stall).await.unwrap();
        let child = self.start_apply(manifest);
        let waiting = "SELECT count(*) FROM pg_locks JOIN pg_database AS d ON d.oid = database
                        WHERE locktype = 'advisory' AND objid = 7 AND NOT granted AND datname = current_database()";
        self.world.until("the stalled commit", waiting).await;
        child
    }

    async fn end_stall(&self) {
        self.world.sql.batch_execute("SELECT pg_advisory_unlock(7)").await.unwrap();
    }
}

fn endpoint(name: &str, scope: &str, more: &str) -> String {
    let url = "url = 'http://127.0.0.1:9/'\nallow_private = true";
    format!("[endpoints.{name}]\n{url}\nrepositories = ['{scope}']\n{more}\n")
}

fn connection(forge: &MockForge, token: &str) -> String {
    let access = format!("url = '{}'\nallow_private = true\ntoken = {token}", forge.url());
    format!("[forges.acme]\nkind = 'gitea'\norg = 'acme'\ninterval_s = 86400\n{access}\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_of_two_applies_waits_and_leaves_exactly_its_settings() {
    for is_remote in [false, true] {
        let site = Site::new(is_remote).await;
        site.apply(&endpoint("ci", "*", ""));
        let count_attempts = "
            CREATE SEQUENCE attempts;
            CREATE FUNCTION count_attempt() RETURNS trigger LANGUAGE plpgsql
                AS $$ BEGIN PERFORM nextval('attempts'); RETURN NULL; END $$;
            CREATE TRIGGER count_attempt AFTER INSERT ON manifest_lock EXECUTE FUNCTION count_attempt()";
        site.world.sql.batch_execute(count_attempts).await.unwrap();
        let first = site.start_stalled_apply(&endpoint("ci", "*", "max_attempts = 7"), "NEW.max_attempts = 7").await;
        let second = site.start_apply(&endpoint("ci", "*", "max_age_s = 99"));
        site.world.until("the second apply's wait", "SELECT count(*) FROM attempts WHERE last_value > 2").await;
        site.end_stall().await;
        for child in [first, second] {
            let output = child.wait_with_output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        assert_eq!(
            site.world.count("SELECT count(*) FROM endpoints WHERE max_attempts = 5 AND max_age_s = 99").await,
            1
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_apply_prints_every_generated_secret() {
    // A server makes all changes.
    for (is_remote, created) in [(false, 2), (true, 3)] {
        let site = Site::new(is_remote).await;
        let manifest = ["a", "b", "c"].map(|name| endpoint(name, "*", "")).concat();
        let mut child = site.start_stalled_apply(&manifest, "NEW.name = 'b'").await;
        kill_process(Pid::from_child(&child), Signal::INT).unwrap();
        let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();
        assert!(errors.any(|line| line.unwrap().contains("interrupted")));
        site.end_stall().await;

        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(130));
        let applied: Value = serde_json::from_slice(&output.stdout).unwrap();
        let printed = applied["changes"].as_array().unwrap().iter().map(|change| change["secret"].as_str().unwrap());
        let rows = site.world.sql.query("SELECT secret FROM endpoints ORDER BY name", &[]).await.unwrap();
        assert_eq!(Vec::from_iter(printed), Vec::from_iter(rows.iter().map(|row| row.get::<_, &str>(0))));
        assert_eq!(rows.len(), created);
        assert_eq!(site.world.count("SELECT count(*) FROM manifest_lock").await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_cannot_obtain_the_commands_token_or_a_stored_secret() {
    for is_remote in [false, true] {
        let site = Site::new(is_remote).await;
        let forge = MockForge::start(Dialect::Gitea).await;
        site.world.write_beside("copy", format!("{}\n", site.token));
        for reference in
            ["{ env = 'SUREHOOK_TOKEN' }", "{ env = 'SUREHOOK_DATABASE_URL' }", "{ env = 'COPY' }", "{ file = 'copy' }"]
        {
            let mut command = site.apply_command(&connection(&forge, reference));
            let error = failure(command.arg("--dry-run").env("COPY", &site.token));
            assert!(error.contains("line 7: ") && error.contains("cannot refer to"), "{error}");
            assert!(!error.contains(&site.token), "{error}");
        }
        let preview = stdout(site.apply_command(&connection(&forge, "{ file = 'absent' }")).arg("--offline"));
        let preview: Value = serde_json::from_str(&preview).unwrap();
        assert_eq!(super::changes(&preview), ["create forge acme"]);
        assert_eq!(preview["dry_run"], true);
        assert_eq!(forge.counts(), Counts::default());
        assert_eq!(site.world.count("SELECT count(*) FROM forges").await, 0);

        let gitlab = endpoint("ci", "*", "format = 'gitlab'");
        site.apply(&gitlab);
        for manifest in [gitlab, stdout(&mut site.command(&["export"]))] {
            let error = failure(&mut site.apply_command(&manifest.replace("127.0.0.1", "127.0.0.2")));
            assert!(error.contains("never sent to another server"), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn templates_keep_their_bytes_and_a_large_export_applies() {
    let body = format!("--b\r\n\r\n{}\r\n--b--\r\n", "x".repeat(60_000));
    let settings = "content_type = 'multipart/mixed; boundary=b'\nbody_template = { file = 'body' }";
    for is_remote in [false, true] {
        let site = Site::new(is_remote).await;
        site.world.write_beside("body", &body);
        site.apply(&endpoint("ci", "*", settings));
        let tables: Value = serde_json::from_str(&stdout(&mut site.command(&["export", "--json"]))).unwrap();
        assert!(tables["endpoints"]["ci"]["body_template"] == body.as_str());

        // As large as the export of 50 such endpoints, and beyond the limit of other API requests.
        let exported = stdout(&mut site.command(&["export"]));
        assert_eq!(site.apply(&format!("{exported}# {}\n", "x".repeat(3_000_000)))["changes"], json!([]));
    }
}
