//! A file system in an image file, which a test can freeze and unmount.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use surehook_testkit::prerequisite;

/// `freeze` acts on whatever file system contains its path, so it first checks that the image is mounted there.
const FUNCTIONS: &str = r#"
is_mounted() { device=$(findmnt -n -o SOURCE --mountpoint repositories) && losetup -n -O NAME -j image | grep -qx "$device"; }
freeze() { is_mounted && fsfreeze "$1" repositories; }
"#;

/// A data directory whose `repositories` is a volume.
pub(crate) struct LoopVolume {
    /// Thaws and unmounts when its input closes, which also happens if the test is killed.
    janitor: Child,
    data: tempfile::TempDir,
}

/// Thaws the volume when it is dropped. Drop it before the servers: a process that waits for the disk cannot be killed.
pub(crate) struct Frozen<'a>(&'a LoopVolume);

impl LoopVolume {
    /// `None` if mounting is not permitted, which skips the test.
    pub(crate) fn mount() -> Option<Self> {
        (prerequisite::root() && prerequisite::programs(&["mkfs.ext4", "losetup", "findmnt", "fsfreeze"]))
            .then_some(())?;
        let data = tempfile::Builder::new().prefix("surehook-volume.").tempdir_in("/var/tmp").unwrap();
        let clean_up = "trap '' INT TERM; read -r _ || true; freeze --unfreeze || true; umount --lazy repositories";
        let janitor = shell(data.path(), clean_up).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let volume = Self { janitor, data };
        let create = "mkdir repositories; truncate -s 256M image; mkfs.ext4 -q image; mount -o loop image repositories";
        if !shell(volume.data(), create).status().unwrap().success() {
            prerequisite::skip("permission to mount a loop device");
            return None;
        }
        Some(volume)
    }

    pub(crate) fn data(&self) -> &Path {
        self.data.path()
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.data().join("repositories")
    }

    /// Makes every write wait.
    pub(crate) fn freeze(&self) -> Frozen<'_> {
        self.run("freeze --freeze");
        Frozen(self)
    }

    pub(crate) fn run(&self, script: &str) {
        assert!(shell(self.data(), script).status().unwrap().success(), "{script}");
    }
}

fn shell(directory: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("{FUNCTIONS}{script}")]).current_dir(directory);
    command
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        // The janitor tries again.
        let _ = shell(self.0.data(), "freeze --unfreeze").status();
    }
}

impl Drop for LoopVolume {
    fn drop(&mut self) {
        // Waiting closes its input.
        let _ = self.janitor.wait();
    }
}
