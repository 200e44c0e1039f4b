//! Neither watching a repository nor following surehook's advice keeps another account from pushing. Needs root.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output};

use rustix::process::{Gid, Uid};
use serde_json::Value;
use surehook::git::command::{Git, GitSettings};
use surehook::git::imported::ImportedRepository;
use surehook_testkit::prerequisite;

use super::support::{Fixture, all_files};

/// Ids without an account. The first two users are in the group `TEAM`.
const OWNER: u32 = 54_321;
const MEMBER: u32 = 54_322;
const OUTSIDER: u32 = 54_323;
const TEAM: u32 = 54_320;
const ROOT: u32 = 0;

/// The repository `git/app.git`, which was shared with `chmod`.
struct Site {
    fixture: Fixture,
}

impl Site {
    async fn new(mode: &str) -> Option<Self> {
        if !prerequisite::root() || !prerequisite::programs(&["setpriv"]) {
            return None;
        }
        let site = Self { fixture: Fixture::new().await };
        site.fixture.with_a_commit("git/app.git").await;

        // Packs avoid the directories of loose objects, which have the same problem without surehook.
        site.as_root(
            "git config --global safe.directory '*'
             git config --global user.name Test
             git config --global user.email test@example.com
             git config --global receive.unpackLimit 1
             mkdir -m 1777 clones",
        );
        site.as_root(&format!("chown -R {OWNER}:{TEAM} git/app.git; chmod -R {mode} git/app.git"));
        Some(site)
    }

    fn shell(&self, user: u32, script: &str) -> Output {
        let home = self.fixture.path("");
        let groups = if [OWNER, MEMBER].contains(&user) { TEAM } else { user };
        let mut command = Command::new("setpriv");
        command.gid(user).args([format!("--reuid={user}"), format!("--groups={groups}")]);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", &home).current_dir(&home);
        command.args(["sh", "-ec", &format!("umask 022; {script}")]).output().unwrap()
    }

    fn as_root(&self, script: &str) {
        let output = self.shell(ROOT, script);
        assert!(output.status.success(), "{script}: {output:?}");
    }

    /// The error has Git's message.
    fn push(&self, user: u32, branch: &str) -> Result<(), String> {
        let script = format!(
            r#"cd "$(mktemp -d -p clones)"
               git clone --no-local ~/git/app.git .
               git commit --allow-empty -m "$PWD"
               git push --force origin HEAD:{branch}"#
        );
        let output = self.shell(user, &script);
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    fn assert_both_can_push(&self) {
        for (user, branch) in [(OWNER, "main"), (MEMBER, "main"), (MEMBER, "topic"), (OWNER, "topic")] {
            assert_eq!(self.push(user, branch), Ok(()), "{user} to {branch}");
        }
    }

    /// Runs `repo watch` or `repo import`, and returns all that it prints.
    fn add(&self, command: &str) -> String {
        let world = &self.fixture.world;
        let path = self.fixture.path(if command == "watch" { "git" } else { "git/app.git" });
        let output = world.command(&world.database_url, &["repo", command, path.to_str().unwrap()]).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    /// The command with which `doctor` advises to repair the repository.
    fn advised_command(&self) -> Option<String> {
        let world = &self.fixture.world;
        let output = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let mut advice = report["findings"].as_array().unwrap().iter().filter_map(|finding| finding["advice"].as_str());
        advice.find(|text| text.contains("--git-dir")).map(|text| text.split_once(": ").unwrap().1.to_owned())
    }
}

#[tokio::test]
async fn exactly_those_who_could_push_can_write_the_new_reflogs() {
    for (command, mode, is_open_to_all) in [("watch", "g+w", false), ("import", "a+w", true)] {
        let Some(site) = Site::new(mode).await else { return };
        let before = all_files(&site.fixture.path("git"));

        site.add(command);
        let after = all_files(&site.fixture.path("git"));
        for (path, (owner, mode, _)) in before {
            assert_eq!((after[&path].0, after[&path].1), (owner, mode), "{path:?}");
        }

        site.assert_both_can_push();
        let outsider = site.shell(OUTSIDER, ": >>git/app.git/logs/refs/heads/main");
        assert_eq!(outsider.status.success(), is_open_to_all);
        assert_eq!(site.advised_command(), None);

        let _server = site.fixture.world.serve();
        assert_eq!(site.fixture.until_updates("app", 4).await.len(), 4);
    }
}

#[tokio::test]
async fn an_import_by_the_owner_keeps_the_access_of_the_group() {
    let Some(site) = Site::new("g+w,o=").await else { return };
    let path = site.fixture.path("git/app.git");

    // Only this thread changes its account.
    let import = move || {
        let user = Uid::from_raw(OWNER);
        let group = Gid::from_raw(OWNER);
        rustix::thread::set_thread_groups(&[Gid::from_raw(TEAM)]).unwrap();
        rustix::thread::set_thread_res_gid(group, group, group).unwrap();
        rustix::thread::set_thread_res_uid(user, user, user).unwrap();

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let found = runtime.block_on(ImportedRepository::inspect(&Git::new(GitSettings::default()), &path)).unwrap();
        runtime.block_on(found.adopt(uuid::Uuid::nil())).unwrap();
    };
    std::thread::spawn(import).join().unwrap();

    site.assert_both_can_push();
}

#[tokio::test]
async fn doctor_has_the_repair_for_reflogs_that_reject_a_push() {
    for mode in ["g+w", "a+w"] {
        let Some(site) = Site::new(mode).await else { return };
        site.add("watch");
        // Release 0.8.0 left this directory to the first pusher.
        site.as_root("rmdir git/app.git/logs");
        site.push(MEMBER, "main").unwrap();
        assert!(site.push(OWNER, "main").unwrap_err().contains("Permission denied"));

        site.as_root(&site.advised_command().unwrap());
        site.assert_both_can_push();
        assert_eq!(site.advised_command(), None);
    }
}

#[tokio::test]
async fn a_repository_whose_reflogs_cannot_be_shared_stays_unchanged_until_they_are() {
    for command in ["watch", "import"] {
        let Some(site) = Site::new("g+w").await else { return };
        site.as_root("mkdir git/app.git/logs");
        let before = all_files(&site.fixture.path("git"));

        let refusal = site.add(command);
        assert!(all_files(&site.fixture.path("git")) == before, "{refusal}");

        let (_, advice) = refusal.split_once("first run `").unwrap();
        site.as_root(advice.split_once('`').unwrap().0);
        site.add(command);
        site.assert_both_can_push();
        assert!(site.fixture.path("git/app.git/logs/refs/heads/topic").exists());
    }
}

#[tokio::test]
async fn root_can_run_an_advised_command_in_a_private_repository() {
    for command in ["watch", "import"] {
        let Some(site) = Site::new("go=").await else { return };
        site.add(command);
        site.shell(OWNER, "git --git-dir=git/app.git config core.logAllRefUpdates false");

        site.as_root(&site.advised_command().unwrap());
        site.push(OWNER, "main").unwrap();
        assert_eq!(site.advised_command(), None);
    }
}
