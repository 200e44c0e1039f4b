//! A forge with one repository, whose pushes are reported by webhook and whose fetches can fail.

use http::HeaderMap;
use serde_json::json;
use surehook_app::forges::relay::ConnectionHook;
use surehook_app::forges::remotes::hook::Proof;
use surehook_test_app::TestApp;
use surehook_testkit::forge::{Dialect, Fault, MockForge};
use surehook_testkit::receiver::MockResponse;
use uuid::Uuid;

use super::stories::{ForgePart, MAIN};

pub(super) struct SimulatedForge {
    mock: MockForge,
    pub(super) connection: String,
    pub(super) repository: String,
    /// The response to a fetch.
    pub(super) status: u16,
    connection_id: Uuid,
    hook_secret: String,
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
        let connection_id = added["connection_id"].as_str().unwrap().parse().unwrap();
        let hook_secret = added["hook_secret"].as_str().unwrap().to_owned();
        Self { mock, connection, repository, status: 200, connection_id, hook_secret }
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
    pub(super) async fn push(&self, test: &TestApp) -> String {
        let before = self.mock.git(&self.repository, ["rev-parse", MAIN]);
        let after = self.mock.commit(&self.repository, "main");
        for (event, body) in self.mock.push_hooks(&self.repository, MAIN, &before, &after) {
            let mut headers = HeaderMap::new();
            headers.insert("content-type", "application/json".parse().unwrap());
            headers.insert("x-gitea-event", event.parse().unwrap());
            headers.insert("x-gitea-delivery", Uuid::new_v4().to_string().parse().unwrap());
            let hook = ConnectionHook::open(&test.app, self.connection_id).await.unwrap().unwrap();
            let proof = Proof::Token(self.hook_secret.as_bytes());
            Box::pin(hook.accept(&test.app, proof, &headers, body.to_string().as_bytes())).await.unwrap();
        }
        after
    }
}
