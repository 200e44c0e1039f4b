//! Observes a kind of problem everywhere that it is shown. The server's `alerts.every_s` should be 1.

use std::process::Command;

use serde_json::Value;
use surehook_testkit::{DEADLINE, try_eventually};

use crate::world::{Running, World};

/// Waits until all four report this kind, and returns its alert.
pub(crate) async fn assert_reported(world: &World, server: &Running, kind: &str) -> Value {
    Observer::new(world, server).expect(kind, true).await;
    world.json(&["alert", "show", kind])
}

/// Waits until none of the four reports this kind.
pub(crate) async fn assert_cleared(world: &World, server: &Running, kind: &str) {
    Observer::new(world, server).expect(kind, false).await;
}

/// Waits until an alert of this kind is open, or until none is.
pub(super) async fn expect_alert(world: &World, kind: &str, is_open: bool) {
    let open = format!("SELECT FROM alerts WHERE kind = '{kind}' AND resolved_at IS NULL");
    let sql = format!("SELECT count(*) WHERE EXISTS ({open}) = {is_open}");
    world.until(&format!("an open {kind} alert = {is_open}"), &sql).await;
}

/// An administrator who is signed in to the dashboard.
pub(crate) struct Observer<'a> {
    world: &'a World,
    server: &'a Running,
    token: String,
    cookie: String,
}

impl<'a> Observer<'a> {
    pub(crate) fn new(world: &'a World, server: &'a Running) -> Self {
        let token = world.json(&["token", "create", "--admin"])["token"].as_str().unwrap().to_owned();
        let (url, form) = (format!("http://{}/-/sign-in", server.address), format!("token={token}"));
        let head = curl(&["--dump-header", "-", "--header", "Sec-Fetch-Site: same-origin", "--data", &form, &url]);
        let cookie = head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect(&head);
        Self { world, server, token, cookie: cookie.split(';').next().unwrap().to_owned() }
    }

    /// Waits until the alerts, `doctor`, `doctor --server`, the dashboard and the metric agree with `is_present`.
    pub(crate) async fn expect(&self, kind: &str, is_present: bool) {
        expect_alert(self.world, kind, is_present).await;
        self.expect_notice(kind, is_present).await;
    }

    /// Like [`Self::expect`], for a kind that has no alert.
    pub(crate) async fn expect_notice(&self, kind: &str, is_present: bool) {
        self.until("the metric", kind, is_present, async || self.gauge(kind).await > 0).await;
        let marker = format!("data-problem=\"{kind}\"");
        self.until("the dashboard", kind, is_present, async || self.overview().contains(&marker)).await;
        for remote in [false, true] {
            let has_kind = |finding: &Value| finding["kind"] == kind;
            let is_found = async || self.doctor(remote)["findings"].as_array().unwrap().iter().any(has_kind);
            self.until(if remote { "doctor --server" } else { "doctor" }, kind, is_present, is_found).await;
        }
    }

    pub(crate) fn doctor(&self, remote: bool) -> Value {
        let mut command = self.world.command(&self.world.database_url, &["doctor", "--json"]);
        if remote {
            command.args(["--server", &format!("http://{}", self.server.address)]).env("SUREHOOK_TOKEN", &self.token);
        }
        let output = command.output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }

    fn overview(&self) -> String {
        curl(&["--fail", "--cookie", &self.cookie, &format!("http://{}/-/", self.server.address)])
    }

    async fn gauge(&self, kind: &str) -> u32 {
        let (page, series) = (self.server.get("/metrics").await.1, format!("surehook_problems{{kind=\"{kind}\","));
        let line = page.lines().find(|line| line.starts_with(&series)).unwrap_or_else(|| panic!("no {series}"));
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    async fn until(&self, place: &str, kind: &str, expected: bool, is_present: impl AsyncFn() -> bool) {
        let met = try_eventually(DEADLINE, async || (is_present().await == expected).then_some(())).await;
        let wanted = if expected { "appear in" } else { "clear from" };
        assert!(met.is_some(), "{kind} did not {wanted} {place}:\n{}", self.world.log_tail());
    }
}

fn curl(arguments: &[&str]) -> String {
    let output = Command::new("curl").args(["--silent", "--show-error"]).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}
