//! Repositories of another account. Only root can try this; others pass.

use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::process::{Gid, Uid};
use surehook::CliError;
use surehook_capture::repository::imported::ImportError;
use surehook_git::command::{Git, GitSettings};
use surehook_git::imported::ImportedRepository;
use surehook_testkit::eventually;

use super::support::{Fixture, RefUpdates, all_files, zeros};
use crate::world::DEADLINE;

/// Two user ids without an account.
const OWNER: u32 = 54_321;
const STRANGER: u32 = 54_322;

fn give_to(directory: &Path, user: u32) {
    for path in all_files(directory).keys().map(std::path::PathBuf::as_path).chain([directory]) {
        chown(path, Some(user), Some(user)).unwrap();
    }
}

/// git as another account, which must succeed.
fn git_as(user: u32, directory: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new("git");
    command.args(["-c", "user.name=Olga Owner", "-c", "user.email=olga@example.org"]).args(arguments);
    command.env_clear().env("SUREHOOK_CONFIG", "/dev/null");
    command.env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", "/none").current_dir(directory);
    let output = command.uid(user).gid(user).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[tokio::test]
async fn root_captures_another_users_repository_without_changing_ownership() {
    if !surehook_testkit::prerequisite::root() {
        return;
    }
    let fixture = Fixture::new().await;
    let (bare, _, first) = fixture.with_a_commit("app.git").await;
    give_to(bare.path(), OWNER);
    let work = fixture.path("work");
    std::fs::create_dir(&work).unwrap();
    chown(&work, Some(OWNER), Some(OWNER)).unwrap();
    git_as(OWNER, &work, &["clone", "--quiet", bare.path().to_str().unwrap(), "."]);
    let before = super::support::settings_of(bare.path());
    let server = fixture.world.serve();
    fixture.import(&bare, &[]);
    let mut updates: RefUpdates = Vec::new();
    let mut last = first;
    for n in 1..4 {
        git_as(OWNER, &work, &["commit", "--quiet", "--allow-empty", "-m", &n.to_string()]);
        let branch = format!("HEAD:refs/heads/b{n}");
        git_as(OWNER, &work, &["push", "--quiet", "origin", "HEAD:main", &branch]);
        let next = git_as(OWNER, &work, &["rev-parse", "HEAD"]);
        updates.extend([
            (format!("refs/heads/b{n}"), zeros(), next.clone()),
            ("refs/heads/main".into(), last, next.clone()),
        ]);
        last = next;
        let mut now = fixture.until_updates("app", 2 * n).await;
        now[2 * n - 2..].sort();
        assert_eq!(now[2 * n - 2..], updates[2 * n - 2..]);
    }
    let mark = bare.path().join("surehook-highwater");
    let marked = async || std::fs::read_to_string(&mark).ok().filter(|text| text.starts_with("6 "));
    eventually(DEADLINE, marked).await;
    for (path, (owner, ..)) in all_files(bare.path()) {
        assert_eq!(owner, OWNER, "{path:?}");
    }
    // Over HTTP git would run as root, and leave files of root's.
    let token = fixture.world.json(&["token", "create", "--push", "app"])["token"].as_str().unwrap().to_owned();
    let url = format!("http://ada:{token}@{}/app.git", server.address);
    let refused = fixture.world.git.run(["ls-remote", &url]).await;
    assert!(!refused.status.success());
    let message = fixture.world.head(&server, "/app.git/info/refs?service=git-upload-pack", Some(&token));
    assert_eq!(message.0, 503);
    fixture.world.run(&["repo", "detach", "app"]);
    assert_eq!(super::support::settings_of(bare.path()), before);
}

#[tokio::test]
async fn import_by_an_unrelated_user_is_rejected() {
    if !surehook_testkit::prerequisite::root() {
        return;
    }
    let fixture = Fixture::new().await;
    let (bare, _, _) = fixture.with_a_commit("app.git").await;
    give_to(bare.path(), OWNER);
    let before = all_files(bare.path());
    let path = bare.path().to_owned();
    // The identity of this thread alone, for good.
    let inspect = move || {
        rustix::thread::set_thread_res_gid(Gid::from_raw(STRANGER), Gid::from_raw(STRANGER), Gid::from_raw(STRANGER))?;
        rustix::thread::set_thread_res_uid(Uid::from_raw(STRANGER), Uid::from_raw(STRANGER), Uid::from_raw(STRANGER))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let git = Git::new(GitSettings::default());
        std::io::Result::Ok(runtime.block_on(ImportedRepository::inspect(&git, &path)))
    };
    let refused = std::thread::spawn(inspect).join().unwrap().unwrap().unwrap_err();
    let message = CliError::from(ImportError::from(refused));
    assert!(
        message.problem.contains("belongs to user 54321") && message.advice.contains("both as root"),
        "{message:?}"
    );
    assert!(all_files(bare.path()) == before);
    assert_eq!(std::fs::metadata(bare.path()).unwrap().uid(), OWNER);
}

#[tokio::test]
async fn fifo_in_a_repository_does_not_block_other_repositories() {
    let fixture = Fixture::new().await;
    let (bare, work, _) = fixture.with_a_commit("app.git").await;
    fixture.import(&bare, &[]);
    let other = fixture.bare("other.git").await;
    fixture.import(&other, &[]);
    std::fs::create_dir_all(bare.path().join("logs/refs/heads")).unwrap();
    for name in ["logs/refs/heads/trap", "refs/heads/trap", "packed-refs"] {
        let made = Command::new("mkfifo").arg(bare.path().join(name)).status().unwrap();
        assert!(made.success());
    }
    let _server = fixture.world.serve();
    fixture.world.until("the unavailable state", "SELECT count(*) FROM repositories WHERE state = 'unavailable'").await;
    work.ok(["push", "--quiet", other.path().to_str().unwrap(), "main"]).await;
    fixture.until_updates("other", 1).await;
    // git itself would wait for ever at these two.
    for name in ["packed-refs", "refs/heads/trap"] {
        std::fs::remove_file(bare.path().join(name)).unwrap();
    }
    fixture
        .world
        .until("the recovery", "SELECT (count(*) = 2)::integer::bigint FROM repositories WHERE state = 'active'")
        .await;
    let second = work.commit("a", "2").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    assert_eq!(fixture.until_updates("app", 1).await[0].2, second);
}

#[tokio::test]
async fn objects_that_the_owner_cannot_read_do_not_leak_through_root() {
    use std::os::unix::fs::PermissionsExt;
    if !surehook_testkit::prerequisite::root() {
        return;
    }
    let fixture = Fixture::new().await;
    let (hidden, work, _) = fixture.with_a_commit("hidden.git").await;
    work.ok(["commit", "--quiet", "--allow-empty", "-m", "top secret"]).await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    let secret = work.ok(["rev-parse", "HEAD"]).await;
    std::fs::set_permissions(hidden.path(), std::fs::Permissions::from_mode(0o700)).unwrap();
    let bare = fixture.bare("app.git").await;
    give_to(bare.path(), OWNER);
    fixture.import(&bare, &[]);
    // The owner adds another user's objects as an alternate, and knows the id of a commit.
    let alternates = bare.path().join("objects/info/alternates");
    std::fs::write(&alternates, format!("{}\n", hidden.path().join("objects").display())).unwrap();
    std::fs::write(bare.path().join("refs/heads/theft"), format!("{secret}\n")).unwrap();
    let _server = fixture.world.serve();
    fixture.world.until("the unavailable state", "SELECT count(*) FROM repositories WHERE state = 'unavailable'").await;
    assert_eq!(fixture.updates("app").await, []);
    std::fs::remove_file(&alternates).unwrap();
    let update = ("refs/heads/theft".to_owned(), zeros(), secret);
    assert_eq!(fixture.until_updates("app", 1).await, [update]);
    let payload: Vec<u8> = fixture
        .world
        .sql
        .query_one("SELECT payload FROM outbox_events WHERE aggregate_name = 'app'", &[])
        .await
        .unwrap()
        .get(0);
    let text = String::from_utf8(payload).unwrap();
    assert!(!text.contains("top secret") && !text.contains("\"incomplete\":[]"), "{text}");
}
