//! A repository that several accounts push to.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Output};

use serde_json::Value;
use surehook_testkit::{eventually, prerequisite};

use crate::import::support::Fixture;
use crate::world::DEADLINE;

/// Ids without an account. Each user's primary group has the same id.
pub(super) const OWNER: u32 = 54_321;
pub(super) const MEMBER: u32 = 54_322;
pub(super) const OUTSIDER: u32 = 54_323;
pub(super) const ROOT: u32 = 0;
/// The group of `OWNER` and `MEMBER`.
pub(super) const TEAM: u32 = 54_320;
/// The group of `OWNER` and `OUTSIDER`.
pub(super) const NEW_TEAM: u32 = 54_319;

pub(super) const COMMANDS: [&str; 2] = ["watch", "import"];
pub(super) const BY_GROUP: &str = "chmod -R g+w .";
pub(super) const BY_GUEST_ACL: &str = "chmod -R go= .; setfacl -R -m u:$MEMBER:rwX .";
/// The ACL that release 0.9.0 derived from the mode 775.
pub(super) const OBSOLETE_ACL: &str = "u::rwx,u:$OWNER:rwx,g::rx,g:$TEAM:rwx,m::rwx,o::rx";

/// The repository `git/app.git`, which belongs to `OWNER` and `TEAM`.
pub(super) struct Site {
    pub(super) fixture: Fixture,
}

impl Site {
    /// Root runs `sharing` in the repository.
    pub(super) async fn new(sharing: &str) -> Option<Self> {
        if !prerequisite::root() || !prerequisite::programs(&["setpriv", "setfacl", "getfacl"]) {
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
        site.in_repository(&format!("chown -R $OWNER:$TEAM .; {sharing}"));
        Some(site)
    }

    pub(super) fn shell(&self, user: u32, script: &str) -> Output {
        let home = self.fixture.path("");
        let groups = match user {
            OWNER => format!("{TEAM},{NEW_TEAM}"),
            MEMBER => TEAM.to_string(),
            _ => NEW_TEAM.to_string(),
        };
        let mut command = Command::new("setpriv");
        command.gid(user).args([format!("--reuid={user}"), format!("--groups={groups}")]);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", &home).current_dir(&home);
        let ids = [("OWNER", OWNER), ("MEMBER", MEMBER), ("TEAM", TEAM), ("NEW_TEAM", NEW_TEAM)];
        command.envs(ids.map(|(name, id)| (name, id.to_string())));
        command.args(["sh", "-ec", &format!("umask 022; {script}")]).output().unwrap()
    }

    pub(super) fn as_root(&self, script: &str) -> String {
        let output = self.shell(ROOT, script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// In the script, `set_key` changes a setting and keeps the owner and ACL of the file.
    pub(super) fn in_repository(&self, script: &str) -> String {
        let set_key = r#"set_key() { cp config ~/config; git config -f ~/config "$@"; cat ~/config >config; }"#;
        self.as_root(&format!("cd git/app.git; {set_key}; {script}"))
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.fixture.path("git/app.git").join(path).exists()
    }

    /// The settings, and the owner, mode and ACLs of every file that a push does not change.
    ///
    /// Newer versions of Git repack after a few pushes, which writes `info/refs`.
    pub(super) fn state(&self) -> String {
        self.in_repository(
            "cat config
             find . ! -path './objects/*' ! -path './refs/heads/*' ! -path './info/refs*' \\
                 ! -path './logs*' ! -path './surehook-reflogs-*' | sort | xargs getfacl -n",
        )
    }

    /// The entries of all ACLs in the repository that name a user or a group.
    pub(super) fn named_in_acls(&self) -> String {
        self.in_repository("getfacl -Rn . | grep -E '(user|group):[0-9]' | sort -u")
    }

    /// The error has Git's message.
    pub(super) fn push(&self, user: u32, branch: &str) -> Result<(), String> {
        let script = format!(
            r#"cd "$(mktemp -d -p clones)"
               git clone --no-local ~/git/app.git .
               git commit --allow-empty -m "$PWD"
               git push --force origin HEAD:{branch}"#
        );
        let output = self.shell(user, &script);
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    /// Pushes four times, so that each user updates a branch that the other has just written.
    pub(super) fn assert_owner_can_push_with(&self, other: u32) {
        let topic = format!("topic-{}", uuid::Uuid::new_v4());
        for (user, branch) in [(OWNER, "main"), (other, "main"), (other, topic.as_str()), (OWNER, topic.as_str())] {
            assert_eq!(self.push(user, branch), Ok(()), "{user} to {branch}");
        }
    }

    fn surehook(&self, arguments: &[&str]) {
        let world = &self.fixture.world;
        let output = world.command(&world.database_url, arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Runs `repo watch` or `repo import`.
    pub(super) fn add(&self, command: &str) {
        let path = self.fixture.path(if command == "watch" { "git" } else { "git/app.git" });
        self.surehook(&["repo", command, path.to_str().unwrap()]);
        self.surehook(&["repo", "show", "app"]);
    }

    /// Undoes [`Self::add`], after a last capture.
    pub(super) fn remove(&self, command: &str) {
        match command {
            "watch" => self.surehook(&["repo", "unwatch", self.fixture.path("git").to_str().unwrap()]),
            _ => self.surehook(&["repo", "detach", "app"]),
        }
    }

    /// Adds the repository, and leaves its settings and its directory `logs` as `script` says that 0.9.0 did.
    pub(super) fn add_like_0_9_0(&self, command: &str, script: &str) {
        self.in_repository("chmod g-w refs/heads refs/tags");
        self.add(command);
        self.in_repository("chmod g+w refs/heads refs/tags; set_key --unset surehook.addedLogsFolder || true");
        self.in_repository(&format!("install -d -o $OWNER -g $TEAM logs; {script}"));
    }

    /// Runs the server until its first scan has made the shell's `condition` true in the repository.
    pub(super) async fn serve_until(&self, condition: &str) {
        let _server = self.fixture.world.serve();
        let script = format!("cd git/app.git; {condition}");
        eventually(DEADLINE, async || self.shell(ROOT, &script).status.success().then_some(())).await;
    }

    /// Each update of a branch must start where the previous one ended.
    pub(super) async fn assert_events(&self, count: usize) {
        let updates = self.fixture.updates("app").await;
        assert_eq!(updates.len(), count, "{updates:?}");
        let mut values = std::collections::HashMap::new();
        for (name, before, after) in &updates {
            assert_eq!(values.insert(name, after).unwrap_or(before), before, "{updates:?}");
        }
    }

    /// The findings of `doctor`.
    pub(super) fn findings(&self) -> Vec<Value> {
        let world = &self.fixture.world;
        let output = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        report["findings"].as_array().unwrap().clone()
    }

    /// The command with which `doctor` advises to repair the repository.
    pub(super) fn advised_command(&self) -> Option<String> {
        let findings = self.findings();
        let mut advice = findings.iter().filter_map(|finding| finding["advice"].as_str());
        advice.find(|text| text.contains("setpriv")).map(|text| text.split_once(": ").unwrap().1.to_owned())
    }
}
