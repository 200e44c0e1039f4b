//! The refs that a push starts with are exactly those that Git lists, whether or not the server starts Git for them.

use surehook_git::backend::ObjectFormat;
use surehook_testkit::git::Sandbox;
use tokio::process::Command;

use super::server::Server;

/// Shell commands that change a repository, one after the other. `$id` is a commit in it.
const CHANGES: &[&str] = &[
    "true",
    "for name in heads/a-b heads/a/b heads/a0 heads/main notes/x; do git update-ref refs/$name $id; done",
    "git tag -a -m text v1 $id; git pack-refs --all",
    "git update-ref refs/heads/a/b $(git commit-tree -m next $id^{tree}); git update-ref -d refs/heads/a0",
    "touch refs/heads/main.lock; mkdir refs/heads/empty; echo $id | tr 0-9a-f a-f0-9 >refs/heads/no-object",
    "git config receive.advertiseAtomic false",
    "git config receive.hideRefs refs/hidden",
    "git update-ref refs/hidden/x $id",
    "git config --unset receive.hideRefs; git symbolic-ref refs/heads/link refs/heads/main",
    "rm refs/heads/link; echo $id >'refs/heads/bad~name'",
    "rm refs/heads/bad*; echo damaged >refs/heads/damaged",
    "rm refs/heads/damaged; echo $id >shallow",
    "rm shallow; git init -q --bare --object-format=$(git rev-parse --show-object-format) other
     echo $PWD/objects >other/objects/info/alternates; git --git-dir=other tag only $(git commit-tree -m other $id^{tree})
     rm other/objects/info/alternates; cp -R objects/?? other/objects; echo $PWD/other/objects >objects/info/alternates",
];

#[tokio::test]
async fn the_advertisement_for_a_push_equals_that_of_git() {
    let (server, sandbox) = (Server::start(), Sandbox::new());
    for format in [ObjectFormat::Sha1, ObjectFormat::Sha256] {
        let path = server.create_as(&format.to_string(), format).await;
        let url = format!("{}/info/refs?service=git-receive-pack", server.url(&format.to_string()));
        for change in CHANGES {
            let script = format!(
                "id=$(git commit-tree -m first $(git mktree </dev/null)); {change}
                 printf '001f# service=git-receive-pack\\n0000'; git receive-pack --stateless-rpc --advertise-refs ."
            );
            let mut shell = Command::new("sh");
            shell.args(["-ec", &script]).current_dir(&path).env("HOME", sandbox.path());
            for role in ["AUTHOR", "COMMITTER"] {
                let values = [("NAME", "Ada"), ("EMAIL", "ada@example.com"), ("DATE", "1700000000 +0000")];
                shell.envs(values.map(|(name, value)| (format!("GIT_{role}_{name}"), value)));
            }
            let expected = shell.output().await.unwrap();
            assert!(expected.status.success(), "{change}: {}", String::from_utf8_lossy(&expected.stderr));
            // The first request may have to ask Git for its capabilities.
            for _ in 0..2 {
                let actual = Command::new("curl").args(["--silent", &url]).output().await.unwrap();
                let [actual, expected] = [&actual, &expected].map(|output| String::from_utf8_lossy(&output.stdout));
                assert_eq!(actual, expected, "{change}");
            }
        }
    }
}
