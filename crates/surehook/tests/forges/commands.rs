//! The options and exit codes of `surehook forge`, and the server's settings for connections.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use jiff::SignedDuration;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::Receiver;

use super::Site;

#[tokio::test(flavor = "multi_thread")]
async fn each_option_reaches_the_connection() {
    let site = Site::new(Dialect::Github).await;
    for name in ["acme/app", "acme/deleted", "acme/old-site"] {
        site.mock.create(name);
    }
    site.assert_fails("forge add acme {forge} --org nobody", "no organization, group or user named nobody");
    let added = site.run("forge add acme {forge} --org acme --exclude=-invalid --exclude old-*");
    assert_eq!(added["excludes"], json!(["-invalid", "old-*"]));
    assert_eq!([&added["repositories"], &added["pending"], &added["excluded"]], [2, 0, 1], "{added}");
    assert_eq!(site.run("forge set acme --exclude=")["repositories"], 3);
    site.create("acme/imported", &["v1"]);
    site.mock.update("acme/imported", |repository| repository.created_at += SignedDuration::from_hours(1));
    site.mock.delete("acme/deleted");
    assert_eq!(site.run("forge sync acme --prune")["gone"], json!(["acme/deleted"]));
    assert_eq!(site.run("repo confirm acme/imported --skip")["skipped_refs"], 1);

    site.mock.set_token("renewed");
    site.assert_fails("forge set acme --token-file {token}", "token");
    std::fs::write(site.world.data().join("token"), "renewed\n").unwrap();
    assert!(site.run("forge set acme --token-file {token} --rotate-hook-secret")["hook_secret"].is_string());
    assert_eq!(site.run("forge remove acme --delete-mirrors")["mirrors_deleted"], 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_adds_a_connection_reads_its_statuses_and_reports_its_failure() {
    let site = Site::new(Dialect::Github).await;
    let world = &site.world;
    let server = site.serve("alert_after_s = 1");
    site.create("acme/app", &[]);
    let admin = site.run("token create --admin");
    let remotely = |line: &str| {
        let mut command = site.command(&format!("{line} --server http://{}", server.address));
        command.env("SUREHOOK_TOKEN", admin["token"].as_str().unwrap()).output().unwrap()
    };
    assert!(!remotely("forge add acme {forge} --org acme").status.success());
    let added = remotely("forge add acme {forge} --org acme --interval 1s --allow-private");
    assert!(added.status.success(), "{added:?}");
    assert!(remotely("forge set acme --token-file {token}").status.success());

    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "*", &receiver.url("/"), &["--expect-status", "ci/*", "--expect-within", "1h"]);
    let sha = site.mock.commit("acme/app", "main");
    world.until_push_events(1).await;
    site.mock.add_status("acme/app", &sha, "ci/test", "success");
    world.until("the expected build", "SELECT count(*) FROM expected_builds").await;
    let overdue = "UPDATE expected_builds SET counted_from = counted_from - interval '2 hours'";
    world.sql.batch_execute(overdue).await.unwrap();
    world.until("the read of the status", "SELECT count(*) FROM commit_statuses").await;
    let shown = world.run(&["status", &sha, "--repo", "acme/app"]);
    assert!(shown.contains("passed") && shown.contains("ci/test"), "{shown}");

    site.mock.fail(Fault::Unavailable);
    world.until("a lasting failure", "SELECT count(*) FROM forges WHERE failure_persists").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn adding_prints_the_next_command_and_the_repository_that_it_waits_for() {
    let site = Site::new(Dialect::Gitea).await;
    site.create("acme/app", &[]);
    let output = site.command("forge add acme {forge} --org acme").output().unwrap();
    let [added, progress] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    for text in ["is optional", "Secret: ", "forge show acme", "--format gitea", "--expect-status"] {
        assert!(added.contains(text), "{text}: {added}{progress}");
    }
    let shown = site.world.run(&["forge", "show", "acme"]);
    for step in ["public_url", "ALLOWED_HOST_LIST", "application/json", "All Events", "--rotate-hook-secret"] {
        assert!(shown.contains(step) && !added.contains(step), "{step}: {added}{shown}");
    }
    assert!(progress.contains("0 of 1, waiting for acme/app") && progress.contains("1 of 1"), "{progress}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_wait_is_announced_and_can_be_interrupted_or_skipped() {
    let site = Site::new(Dialect::Gitlab).await;
    for number in 0..90 {
        site.mock.create(&format!("acme/{number}"));
    }
    let mut command = site.command("forge add acme {forge} --org acme");
    let mut adding = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(adding.stderr.take().unwrap()).lines().map(Result::unwrap);
    let notice = progress.find(|line| line.starts_with("Fetching")).unwrap();
    assert!(notice.contains("90 repositories takes about 9 min") && notice.contains("can interrupt"), "{notice}");
    kill_process(Pid::from_child(&adding), Signal::INT).unwrap();
    let output = adding.wait_with_output().unwrap();
    let steps = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(130));
    let secret = site.world.sql.query_one("SELECT secret FROM forge_secrets WHERE kind = 'hook'", &[]).await.unwrap();
    assert!(steps.contains(secret.get::<_, &str>(0)), "{steps}");

    let pending = site.run("forge show acme")["pending"].clone();
    for line in ["forge sync acme --no-wait", "forge set acme --exclude none --no-wait"] {
        assert_eq!(site.run(line)["pending"], pending, "{line}");
    }
    site.mock.create("other/app");
    assert_eq!(site.run("forge add other {forge} --org other --no-wait")["pending"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_report_precedes_the_fetches_and_a_check_without_one_fails() {
    let site = Site::new(Dialect::Github).await;
    site.create("acme/app", &[]);
    site.mock.fail(Fault::SlowPack);
    let mut command = site.command("forge add acme {forge} --org acme --check-builds");
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().starts_with("Checked "), "the findings come first");
    assert!(lines.any(|line| line.unwrap().starts_with("no CI")));
    assert!(lines.any(|line| line.unwrap().contains("Secret:")));
    assert_eq!(site.run("forge show acme")["pending"], 1);

    site.mock.recover();
    assert!(child.wait().unwrap().success());
    assert_eq!(site.run("forge show acme")["pending"], 0);

    site.mock.fail(Fault::Unavailable);
    site.assert_fails("endpoint test acme-builds", "The builds were not checked: no repository could be read");
    site.world.sql.batch_execute("ALTER TABLE forge_identities DROP default_branch").await.unwrap();
    site.assert_fails("endpoint test acme-builds", "The builds were not checked");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finding_is_listed_and_dismissed_and_its_endpoint_shows_no_retries() {
    let site = Site::new(Dialect::Gitea).await;
    site.create("acme/app", &[]);
    site.mock.add_status("acme/app", &site.mock.commit("acme/app", "main"), "ci/test", "success");
    let lost = site.mock.commit("acme/app", "main");
    let text = |line: &str| String::from_utf8(site.command(line).output().unwrap().stdout).unwrap();

    site.run("forge add acme {forge} --org acme --check-builds");
    site.world.sql.batch_execute("UPDATE unbuilt_heads SET state = 'missing'").await.unwrap();
    assert!(text("build list --state missing --endpoint acme-builds").contains(&lost[..8]));
    assert_eq!(site.run("build list --state missing"), json!([]));
    assert_eq!(site.run(&format!("build dismiss {lost:.8}"))["dismissed"], 1);
    assert!(text("build list --state missing").starts_with("No builds found"));

    let shown = text("endpoint show acme-builds");
    assert!(shown.contains("expect within") && !shown.contains("max attempts"), "{shown}");
    assert_eq!(site.run("endpoint show acme-builds")["max_attempts"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_flag_and_the_hint_add_the_same_endpoint() {
    let site = Site::new(Dialect::Gitlab).await;
    site.create("acme/team/app", &[]);
    let output = |line: &str| {
        let output = site.command(line).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let settings = || {
        let shown = site.run("endpoint show acme-builds");
        let names = "repositories format event_types send expect_status expect_builds expect_result_within_s";
        json!(Vec::from_iter(names.split(' ').map(|name| &shown[name])))
    };
    let advised = json!([["acme/*"], "gitlab", ["push", "tag_push", "merge_request"], "never", "*", "usual", 3600]);
    let add = "forge add acme {forge} --org acme";

    let added = site.run(&format!("{add} --check-builds"));
    assert!(added["hook_secret"].is_string());
    assert_eq!(added["build_check"]["findings"]["without_ci"], json!(["acme/team/app"]));
    assert_eq!(settings(), advised);
    site.run("forge remove acme");
    assert!(output(&format!("{add} --check-builds")).contains("keeps its settings"));

    site.run("forge remove acme");
    site.run("endpoint remove acme-builds");
    let printed = output(add);
    let hint = printed.lines().find_map(|line| line.split_once("endpoint add ")).unwrap().1;
    assert!(!output(&format!("endpoint add {}", hint.replace('\'', ""))).contains("warning"));
    assert_eq!(settings(), advised);

    for (line, warning) in [
        ("endpoint add ci --repo acme/* --format gitlab --expect-status *", "does not watch pull requests"),
        ("endpoint set ci --expect-pull-requests all", "no effect unless --event-type includes merge_request"),
        ("endpoint add chat --repo acme/* --url {url} --allow-private --expect-builds usual", "no effect without"),
    ] {
        assert!(output(line).contains(warning), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_says_to_turn_the_webhook_of_the_ci_back_on() {
    let site = Site::new(Dialect::Gitea).await;
    site.create("acme/app", &[]);
    let receiver = Receiver::accepting().await;
    let url = receiver.url("/");
    let remove = || {
        site.run("forge add acme {forge} --org acme");
        let output = site.command("forge remove acme").output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };

    let rescue = ["--format", "gitea", "--expect-status", "ci/*", "--send", "if-missing"];
    site.world.endpoint("ci", "acme/*", &url, &rescue);
    site.world.endpoint("elsewhere", "other/*", &url, &["--format", "gitea"]);
    let warnings = remove();
    assert!(!warnings.contains("back on"), "{warnings}");

    site.run("endpoint set ci --send always");
    let warnings = remove();
    assert!(warnings.contains("own webhook back on") && warnings.contains("connection: ci."), "{warnings}");
}
