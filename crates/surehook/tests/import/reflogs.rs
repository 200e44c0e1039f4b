//! No command deletes a reflog, and `doctor` notices when Git writes none.

use serde_json::Value;

use super::support::{Fixture, all_files};

#[tokio::test]
async fn a_force_pushed_commit_survives_unwatch_and_detach() {
    for command in ["watch", "import"] {
        let fixture = Fixture::new().await;
        let (bare, work, first) = fixture.with_a_commit("git/app.git").await;
        let root = fixture.path("git");
        let path = if command == "watch" { root.to_str().unwrap() } else { bare.path().to_str().unwrap() };
        fixture.world.run(&["repo", command, path]);

        let lost = work.commit("a", "2").await;
        work.ok(["push", "--quiet", "origin", "main"]).await;
        work.ok(["push", "--quiet", "--force", "origin", &format!("{first}:refs/heads/main")]).await;
        fixture.world.run(&if command == "watch" { ["repo", "unwatch", path] } else { ["repo", "detach", "app"] });

        bare.ok(["gc", "--quiet", "--prune=now"]).await;
        assert_eq!(bare.ok(["log", "-1", "--format=%H", "main@{1}"]).await, lost, "{command}");
    }
}

#[tokio::test]
async fn a_watch_sets_aside_the_reflogs_of_pull_requests_that_an_import_caused() {
    let fixture = Fixture::new().await;
    let (bare, work, _) = fixture.with_a_commit("git/app.git").await;
    fixture.import(&bare, &[]);
    work.ok(["push", "--quiet", "origin", "main:refs/pull/1/head"]).await;
    let path = bare.path().join("logs/refs/pull/1/head");
    let reflog = std::fs::read(&path).unwrap();

    fixture.world.run(&["repo", "watch", fixture.path("git").to_str().unwrap()]);
    assert!(!path.exists());
    assert!(all_files(bare.path()).values().any(|(_, _, bytes)| *bytes == reflog));
}

#[tokio::test]
async fn an_included_file_that_turns_off_hooks_and_reflogs_is_reported_with_a_fix() {
    for (command, key) in [("watch", "include.path"), ("import", "includeIf.onbranch:main.path")] {
        let fixture = Fixture::new().await;
        let (bare, work, _) = fixture.with_a_commit("git/app.git").await;
        let path = if command == "watch" { fixture.path("git") } else { bare.path().to_owned() };
        fixture.world.run(&["repo", command, path.to_str().unwrap()]);
        let doctor = || -> Value {
            let output = fixture.world.command(&fixture.world.database_url, &["doctor", "--json"]).output().unwrap();
            serde_json::from_slice(&output.stdout).unwrap()
        };
        let advice_for = |kind: &str| {
            let report = doctor();
            let finding = report["findings"].as_array().unwrap().iter().find(|finding| finding["kind"] == kind);
            finding.map(|finding| finding["advice"].as_str().unwrap().to_owned())
        };
        let is_logged = async |branch: &str| {
            work.ok(["push", "--quiet", "origin", &format!("main:{branch}")]).await;
            bare.path().join("logs/refs/heads").join(branch).exists()
        };

        let included = fixture.path("included");
        std::fs::write(&included, "[user]\nname = Ada\n").unwrap();
        bare.ok(["config", key, included.to_str().unwrap()]).await;
        assert_eq!(advice_for("updates_unrecorded"), None, "{command}");

        std::fs::write(&included, "[core]\nhooksPath = /dev/null\nlogAllRefUpdates = false\n").unwrap();
        assert!(!is_logged("before").await);
        let advice = advice_for("updates_unrecorded").expect("the lack of any record is reported");
        assert!(advice_for("hook_missing").is_some(), "{command}");

        let fix = advice.split_once(": ").unwrap().1;
        assert!(std::process::Command::new("sh").args(["-ec", fix]).output().unwrap().status.success(), "{fix}");
        assert!(is_logged("after").await, "{fix}");
        assert_eq!(advice_for("updates_unrecorded"), None, "{command}");

        std::fs::write(&included, "[core").unwrap();
        assert!(doctor().to_string().contains("its hooks and reflogs cannot be checked"), "{command}");
    }
}
