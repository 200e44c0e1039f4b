//! Exporting and applying manifests.

mod input;
mod lifecycle;
mod portability;

use serde_json::{Value, json};
use surehook_app::{forges, manifest};
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::forge::{Dialect, MockForge};

use crate::operations::error_text;

/// An installation, and the files that a client would read for its manifests.
struct Site {
    app: TestApp,
    references: Value,
}

impl Site {
    async fn new() -> Self {
        Self { app: TestApp::new().await, references: json!({}) }
    }

    fn add_file(&mut self, name: &str, content: &str) {
        self.references[format!("file:{name}")] = json!(content);
    }

    /// Applies a manifest and fetches its new repositories. `options` has the other fields of the API's request, and its
    /// `references` replace the files.
    async fn try_apply(&self, manifest: &str, mut options: Value) -> Result<Value, String> {
        options["manifest"] = json!(manifest);
        if options.get("references").is_none() {
            options["references"] = self.references.clone();
        }
        let applied = Box::pin(manifest::apply(&self.app.app, request(options))).await.map_err(error_text)?;
        if !applied.dry_run {
            self.finish_first_fetches().await;
        }
        let applied = view(applied);
        applied["error"].as_str().map(str::to_owned).map_or(Ok(applied), Err)
    }

    async fn apply(&self, manifest: &str, options: Value) -> Value {
        self.try_apply(manifest, options).await.unwrap()
    }

    /// The error of a manifest that cannot be applied.
    async fn failure(&self, manifest: &str, options: Value) -> String {
        self.try_apply(manifest, options).await.unwrap_err()
    }

    async fn finish_first_fetches(&self) {
        for mut forge in forges::list(&self.app.app).await.unwrap() {
            while forge.pending > 0 {
                forge = Box::pin(forges::advance(&self.app.app, &forge.name)).await.unwrap();
            }
        }
    }

    async fn export(&self) -> String {
        manifest::export(&self.app.app).await.unwrap().manifest
    }

    async fn exported_tables(&self) -> Value {
        view(toml::from_str::<toml::Table>(&self.export().await).unwrap())
    }

    async fn audit_entries(&self) -> i64 {
        self.app.count("SELECT count(*) FROM audit_log").await
    }
}

/// A forge with one commit in each of these repositories.
async fn forge_with(repositories: &[&str]) -> MockForge {
    let forge = MockForge::start(Dialect::Gitea).await;
    for name in repositories {
        forge.create(name);
        forge.commit(name, "main");
    }
    forge
}

/// Each change as `ACTION KIND NAME`.
fn changes(applied: &Value) -> Vec<String> {
    let words = |change: &Value| ["action", "kind", "name"].map(|key| change[key].as_str().unwrap()).join(" ");
    applied["changes"].as_array().unwrap().iter().map(words).collect()
}
