//! `surehook export` and `surehook apply`. The tests that need no process are in the crate `surehook-app`.

mod input;
mod lifecycle;
mod portability;
mod safety;

use std::path::PathBuf;
use std::process::{Command, Output};

use serde_json::Value;

use crate::world::World;

impl World {
    /// Writes a file beside the manifest, which is not in the working directory.
    fn write_beside(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.git.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }

    fn apply_command(&self, manifest: impl AsRef<[u8]>, options: &[&str]) -> Command {
        let path = self.write_beside("manifest.toml", manifest);
        self.command(&self.database_url, &[&["apply", "-f", path.to_str().unwrap()], options].concat())
    }

    fn apply(&self, manifest: &str, options: &[&str]) -> Value {
        serde_json::from_str(&stdout(self.apply_command(manifest, options).arg("--json"))).unwrap()
    }
}

fn stdout(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

fn failure(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap();
    assert_eq!(status.code(), Some(1), "{}", String::from_utf8_lossy(&stdout));
    String::from_utf8(stderr).unwrap()
}

/// Each change as `ACTION KIND NAME`.
fn changes(applied: &Value) -> Vec<String> {
    let words = |change: &Value| ["action", "kind", "name"].map(|key| change[key].as_str().unwrap()).join(" ");
    applied["changes"].as_array().unwrap().iter().map(words).collect()
}
