//! Pushes over SSH, with git-shell and with gitolite, to repositories that surehook follows.

use std::process::Command;

use surehook_testkit::sshd::{self, SshServer};

use super::support::{Fixture, zeros};

#[tokio::test]
async fn pushes_through_git_shell_are_captured() {
    if !sshd::is_installed() {
        return;
    }
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    let ssh = SshServer::start(&fixture.path("ssh"));
    ssh.allow_git_shell();
    let setting = ssh.client_setting();
    work.ok(["remote", "add", "ssh", &ssh.url(bare.path().to_str().unwrap())]).await;
    fixture.import(&bare, &[]);
    let server = fixture.serve_without_scan();
    let push = async |refs: &[&str]| {
        let arguments = [&["-c", setting.as_str(), "push", "--quiet", "ssh"][..], refs].concat();
        let pushed = work.run(&arguments).await;
        let message = String::from_utf8_lossy(&pushed.stderr).into_owned();
        assert!(pushed.status.success() && message.is_empty(), "{message}\n{}", ssh.log());
    };
    let second = work.commit("a", "2").await;
    push(&["main"]).await;
    let expected = vec![("refs/heads/main".to_owned(), first, second.clone())];
    assert_eq!(fixture.until_updates("app", 1).await, expected);
    // Without a server the push succeeds silently, and is captured at the next start.
    drop(server);
    push(&["main:refs/heads/again", "main:refs/tags/v1"]).await;
    let _server = fixture.serve_without_scan();
    let updates = fixture.until_updates("app", 3).await;
    assert_eq!(updates[..1], expected);
    let mut last = updates[1..].to_vec();
    last.sort();
    assert_eq!(last, ["refs/heads/again", "refs/tags/v1"].map(|name| (name.into(), zeros(), second.clone())));
}

#[tokio::test]
#[ignore = "long: sets up gitolite twice"]
async fn pushes_through_gitolite_are_captured() {
    if !sshd::is_installed() || !sshd::are_installed(&["gitolite"]) {
        return;
    }
    let fixture = Fixture::new().await;
    let ssh = SshServer::start(&fixture.path("ssh"));
    let gitolite = |arguments: &[&str]| {
        let mut command = Command::new("gitolite");
        command.args(arguments).env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", ssh.home());
        command.env("GIT_CONFIG_NOSYSTEM", "1").env("USER", "git").current_dir(ssh.home());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    };
    gitolite(&["setup", "-pk", ssh.public_key().to_str().unwrap()]);
    let bare = fixture.world.git.at(ssh.home().join("repositories/testing.git"));
    let update = std::fs::read_link(bare.path().join("hooks/update")).unwrap();
    assert_eq!(fixture.import(&bare, &["--name", "lite/testing"])["hook"], "installed");
    // gitolite reinstalls its hooks whenever its settings change, which must leave ours alone.
    gitolite(&["setup"]);
    assert_eq!(std::fs::read_link(bare.path().join("hooks/update")).unwrap(), update);
    let _server = fixture.serve_without_scan();
    let work = fixture.world.checkout(&ssh.url("testing")).await;
    let setting = ssh.client_setting();
    let mut before = zeros();
    for n in 1..3 {
        let next = work.commit("a", &n.to_string()).await;
        let pushed = work.run(["-c", &setting, "push", "--quiet", "origin", "main"]).await;
        assert!(pushed.status.success(), "{}\n{}", String::from_utf8_lossy(&pushed.stderr), ssh.log());
        let updates = fixture.until_updates("lite/testing", n).await;
        assert_eq!(updates[n - 1], ("refs/heads/main".into(), before, next.clone()));
        before = next;
    }
    fixture.world.run(&["repo", "detach", "lite/testing"]);
    assert!(!bare.path().join("hooks/post-receive").exists());
    assert!(bare.path().join("hooks/update").exists());
}
