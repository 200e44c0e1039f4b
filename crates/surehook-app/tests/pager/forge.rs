//! A forge with one repository, whose pushes are reported by webhook and whose fetches can fail.

use serde_json::json;
use surehook_test_app::{TestApp, TestListener};
use surehook_testkit::forge::{Dialect, Fault, MockForge};
use surehook_testkit::receiver::MockResponse;

use super::stories::{ForgePart, MAIN};

pub(super) struct SimulatedForge {
    mock: MockForge,
    pub(super) connection: String,
    pub(super) repository: String,
    /// The response to a fetch.
    pub(super) status: u16,
    _listener: TestListener,
}

impl SimulatedForge {
    pub(super) async fn start(test: &TestApp, source: &str) -> Self {
        let connection = format!("{source}-forge");
        let repository = format!("{connection}/code");
        let mock = MockForge::start(Dialect::Gitea).await;
        mock.create(&repository);
        mock.commit(&repository, "main");
        let settings = json!({ "name": connection, "kind": "gitea", "org": connection });
        let added = test.add_forge(&mock, settings).await.unwrap();
        let listener = test.listen().await;
        let url = format!("{}/-/hooks/{}", listener.url, added["connection_id"].as_str().unwrap());
        mock.set_hook(&url, added["hook_secret"].as_str().unwrap());
        Self { mock, connection, repository, status: 200, _listener: listener }
    }

    pub(super) fn respond_with(&mut self, part: ForgePart, status: u16) {
        self.status = status;
        match part {
            _ if status == 200 => self.mock.recover(),
            ForgePart::Git => self.mock.fail(Fault::Route(".git/", MockResponse::status(status))),
            ForgePart::GitAndApi => self.mock.fail(Fault::Route("/", MockResponse::status(status))),
        }
    }

    /// Returns the new commit.
    pub(super) async fn push(&self) -> String {
        let before = self.mock.git(&self.repository, ["rev-parse", MAIN]);
        let after = self.mock.commit(&self.repository, "main");
        for (event, body) in self.mock.push_hooks(&self.repository, MAIN, &before, &after) {
            assert_eq!(self.mock.send_hook(event, body.to_string()).await.status, 202);
        }
        after
    }
}
