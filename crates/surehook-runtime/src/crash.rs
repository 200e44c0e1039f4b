//! Crash points: named steps at which a test pauses a process, in order to kill it or a dependency exactly there. They
//! are empty without the `crash-points` feature, which no release enables.
//!
//! A test arms a point by creating a file of that name in the watched directory. The first process to reach the point
//! renames the file to `NAME.reached`, writes its pid to it, and waits until it is deleted. If the file contains
//! `panic`, the first caller panics instead; with `panic always`, every caller does.

/// Marks the step `name`. Returns immediately unless a test has armed it.
#[cfg(not(feature = "crash-points"))]
#[inline]
pub fn point(_name: &'static str) {}

/// Whether crash points are enabled. Callers then split combined statements into separate steps.
#[cfg(not(feature = "crash-points"))]
#[inline]
pub fn is_watched() -> bool {
    false
}

#[cfg(feature = "crash-points")]
pub use armed::{is_watched, point, watch};

#[cfg(feature = "crash-points")]
mod armed {
    use std::path::{Path, PathBuf};
    use std::sync::OnceLock;
    use std::time::Duration;

    static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

    /// Enables the crash points that are armed in `directory`.
    pub fn watch(directory: PathBuf) {
        // Only the first call, at startup, takes effect.
        let _ = DIRECTORY.set(directory);
    }

    /// Whether crash points are enabled. Callers then split combined statements into separate steps.
    pub fn is_watched() -> bool {
        DIRECTORY.get().is_some()
    }

    /// Marks the step `name`. Returns immediately unless a test has armed it.
    pub fn point(name: &'static str) {
        let Some(directory) = DIRECTORY.get() else { return };
        let reached = directory.join(format!("{name}.reached"));
        if std::fs::rename(directory.join(name), &reached).is_err() {
            return;
        }
        match std::fs::read_to_string(&reached).as_deref() {
            Ok("panic") => {
                let _ = std::fs::remove_file(&reached);
                panic!("panic requested at crash point {name}");
            }
            Ok("panic always") => {
                let _ = std::fs::rename(&reached, directory.join(name));
                panic!("panic requested at crash point {name}");
            }
            _ => {}
        }
        // The runtime's other tasks must keep running, as they would without this point.
        if tokio::runtime::Handle::try_current().is_ok() {
            tokio::task::block_in_place(|| wait(&reached));
        } else {
            wait(&reached);
        }
    }

    fn wait(reached: &Path) {
        if std::fs::write(reached, std::process::id().to_string()).is_err() {
            return;
        }
        while reached.exists() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
