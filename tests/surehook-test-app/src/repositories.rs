//! Hosted repositories, and pushes to them without an HTTP server.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::json;
use surehook_app::repositories;
use surehook_capture::capture::capturer::Capturer;
use surehook_capture::capture::scan;
use surehook_capture::payload::facts::Limits;
use surehook_testkit::git::Checkout;

use crate::{TestApp, request};

impl TestApp {
    /// Creates a hosted repository.
    pub async fn create_repository(&self, name: &str) {
        repositories::create(&self.app, request(json!({ "name": name }))).await.expect("the repository is created");
    }

    /// The directory of a hosted repository.
    pub fn repository_path(&self, name: &str) -> PathBuf {
        self.storage.root.join(format!("{name}.git"))
    }

    /// An empty working copy whose `origin` is the directory of a hosted repository.
    pub async fn checkout(&self, repository: &str) -> Checkout<'_> {
        let checkout = self.git.init(&repository.replace('/', "-")).await;
        let origin = format!("file://{}", self.repository_path(repository).display());
        checkout.ok(["remote", "add", "origin", &origin]).await;
        checkout
    }

    /// Force-pushes a refspec to `origin`, and captures the update. Its event has no pusher.
    pub async fn push(&self, checkout: &Checkout<'_>, refspec: &str) {
        checkout.ok(["push", "--quiet", "--force", "origin", refspec]).await;
        self.capture().await;
    }

    /// Captures the ref updates of every repository, as a server's scan does.
    pub async fn capture(&self) {
        let wake = self.wake.clone();
        let root = self.storage.root.clone();
        let capturer = Capturer::new(self.database.clone(), root, Arc::new(move || wake.wake()), Limits::default());
        for repository in scan::list(&capturer, self.storage.storage_id).await.expect("the scan succeeds") {
            scan::capture_if_changed(&capturer, &repository).await.expect("the capture succeeds");
        }
    }
}
