//! A full repository or database volume rejects pushes with a message, leaves nothing partial, and recovers.

use std::path::Path;
use std::process::Command;

use surehook_testkit::try_eventually;

use super::leftovers;
use crate::world::{DEADLINE, NEVER, World};

/// A small file system of its own; gone at the end.
pub(crate) struct SmallVolume<'a>(&'a Path);

impl<'a> SmallVolume<'a> {
    /// `None` if mounting is not permitted, which skips the test.
    pub(crate) fn mount(path: &'a Path) -> Option<Self> {
        std::fs::create_dir_all(path).unwrap();
        let output = Command::new("mount").args(["-t", "tmpfs", "-o", "size=8m", "tmpfs"]).arg(path).output();
        match output {
            Ok(output) if output.status.success() => Some(Self(path)),
            other => {
                surehook_testkit::prerequisite::skip(&format!("permission to mount a tmpfs ({other:?})"));
                None
            }
        }
    }

    pub(crate) fn fill(&self) {
        let zeros = vec![0; 64 * 1024];
        let mut file = std::fs::File::create(self.0.join("ballast")).unwrap();
        while std::io::Write::write_all(&mut file, &zeros).is_ok() {}
        // The last pages, too.
        while std::io::Write::write_all(&mut file, &zeros[..1]).is_ok() {}
    }
}

impl Drop for SmallVolume<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0).status();
    }
}

#[tokio::test]
async fn full_repository_volume_rejects_pushes_and_recovers() {
    let mut world = World::new().await;
    world.enable_loop_control();
    // A round in flight would free its files after the volume has been filled.
    world.set_loop_interval("self_check", NEVER);
    let root = world.data().join("repositories");
    let Some(small) = SmallVolume::mount(&root) else { return };
    let server = world.serve();
    let url = world.repository(&server, "app");
    let bare = root.join("app.git");
    let work = world.checkout(&url).await;
    let first = work.commit("file", "1").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    // One push is too large; and then nothing fits any more.
    let mut state = 7_u64;
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b' ' + u8::try_from((state >> 33) % 95).unwrap())
    };
    std::fs::write(root.join("ballast"), vec![0; 6 << 20]).unwrap();
    let large: String = (0..3_000_000).map(|_| random()).collect();
    work.commit("large", &large).await;
    for what in ["too large", "full"] {
        if what == "full" {
            small.fill();
            work.ok(["reset", "--quiet", "--hard", &first]).await;
            work.commit("file", "2").await;
        }
        let output = work.run(["push", "origin", "HEAD:main", "HEAD:other"]).await;
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && message.contains("No space left on device"), "{what}: {message}");
        assert_eq!(
            world.git.at(&bare).ok(["for-each-ref", "--format=%(objectname) %(refname)"]).await,
            format!("{first} refs/heads/main"),
            "{what}"
        );
        assert_eq!(world.push_events().await, 1, "{what}");
        let gone = try_eventually(DEADLINE, async || leftovers(&bare).is_empty().then_some(())).await;
        assert!(gone.is_some(), "{what}: {:?}", leftovers(&bare));
    }
    std::fs::remove_file(root.join("ballast")).unwrap();
    work.ok(["push", "--quiet", "origin", "HEAD:main", "HEAD:other"]).await;
    assert_eq!(world.push_events().await, 3);
    world.git.at(&bare).ok(["fsck", "--full"]).await;
}

/// Raises the error that PostgreSQL returns on a full disk.
const FULL: &str = "CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN RAISE 'could not extend file: No space left on device' USING ERRCODE = '53100'; END $$;
    CREATE TRIGGER full_disk BEFORE INSERT OR UPDATE ON repository_refs FOR EACH ROW EXECUTE FUNCTION full_disk()";

#[tokio::test]
async fn full_database_volume_delays_capture_and_rejects_further_pushes() {
    let world = World::new().await;
    let server = world.serve();
    let url = world.repository(&server, "app");
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    world.sql.batch_execute(FULL).await.unwrap();
    // Only the capture fails: the push is stored, and the client learns that its webhooks will follow.
    work.commit("file", "2").await;
    let output = work.run(["push", "origin", "HEAD:main"]).await;
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success() && message.contains("its webhooks will follow"), "{message}");
    // From then on nothing is taken that cannot be recorded.
    work.commit("file", "3").await;
    let output = work.run(["push", "origin", "HEAD:main"]).await;
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && message.contains("could not be recorded yet"), "{message}");
    assert_eq!(world.push_events().await, 1);
    world.sql.batch_execute("DROP TRIGGER full_disk ON repository_refs").await.unwrap();
    world.until_push_events(2).await;
    assert_eq!(world.count("SELECT count(*) FROM repository_refs WHERE set_aside IS NOT NULL").await, 0);
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    assert_eq!(world.push_events().await, 3);
}
