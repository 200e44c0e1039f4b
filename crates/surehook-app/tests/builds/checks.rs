//! The check of an expected status against the heads that a forge already has.

use std::time::Duration;

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::App;
use surehook_app::builds::{self, CheckExtent};
use surehook_runtime::Database;
use surehook_test_app::{ForgeSite, view};
use surehook_testkit::forge::{Dialect, Fault, TokenKind};

use crate::forges::new_site;

pub(super) const HOUR: SignedDuration = SignedDuration::from_hours(1);

/// Adds a commit with an old date to a branch, and reports these contexts for it. The message `Edit FILE` changes
/// that file. A bot commits the changes of `VERSION`, and Ada all others.
pub(super) fn commit(site: &ForgeSite, name: &str, branch: &str, message: &str, contexts: &[&str]) -> String {
    let mock = &site.mock;
    let ref_name = format!("refs/heads/{branch}");
    let parent = mock.git(name, ["for-each-ref", "--format=%0aparent %(objectname)", ref_name.as_str()]);
    if let Some(path) = message.strip_prefix("Edit ") {
        mock.git(name, ["read-tree", parent.strip_prefix("\nparent ").unwrap_or("--empty")]);
        std::fs::write(mock.path(name).join("new-file"), &parent).unwrap();
        let blob = mock.git(name, ["hash-object", "-w", "new-file"]);
        mock.git(name, ["update-index", "--add", "--cacheinfo", "100644", blob.as_str(), path]);
    }
    let tree = mock.git(name, ["write-tree"]);

    let committer = if message == "Edit VERSION" { "bot" } else { "Ada" };
    let person = format!("{committer} <ada@example.org> 1700000000 +0000");
    let text = format!("tree {tree}{parent}\nauthor {person}\ncommitter {person}\n\n{message}\n");
    std::fs::write(mock.path(name).join("new-commit"), text).unwrap();
    let sha = mock.git(name, ["hash-object", "-w", "-t", "commit", "new-commit"]);
    mock.git(name, ["update-ref", ref_name.as_str(), sha.as_str()]);
    for context in contexts {
        mock.add_status(name, &sha, context, "success");
    }
    sha
}

pub(super) async fn check(site: &ForgeSite, name: &str, mut options: Value) -> Value {
    options["repository"] = "acme/*".into();
    options["url"] = Value::Null;
    site.test.add_endpoint(name, "", options).await;
    check_again(site, name).await
}

pub(super) async fn check_again(site: &ForgeSite, name: &str) -> Value {
    view(Box::pin(builds::check_to_extent(&site.test.app, name, CheckExtent::Complete, &|_| {})).await.unwrap())
}

pub(super) fn requested_paths(site: &ForgeSite) -> Vec<String> {
    site.mock.requests().into_iter().map(|request| request.path).collect()
}

pub(super) fn assert_warns(report: &Value, text: &str) {
    assert!(report["warnings"].to_string().contains(text), "{text}: {report}");
}

#[tokio::test]
async fn unbuilt_heads_are_found_with_and_without_a_mirror() {
    for (dialect, is_cloned) in [(Dialect::Gitea, true), (Dialect::Github, false), (Dialect::Gitlab, false)] {
        let site = new_site(dialect).await;
        for name in ["acme/app", "acme/empty", "acme/skipped"] {
            site.mock.create(name);
        }
        commit(&site, "acme/app", "main", "Built", &["ci/test", "preview"]);
        let lost = commit(&site, "acme/app", "main", "Lost", &["preview"]);
        site.mock.note_push("acme/app", "main");
        commit(&site, "acme/skipped", "main", "Built", &["ci/test"]);
        let marked = commit(&site, "acme/skipped", "main", "Tidy [skip ci]", &[]);
        site.mock.open_pull("acme/app", &commit(&site, "acme/app", "a", "Built too", &["ci/test"]), HOUR);
        let marked_pull = commit(&site, "acme/app", "b", "Tidy [skip ci]", &[]);
        site.mock.open_pull("acme/app", &marked_pull, HOUR);
        let lost_pull = commit(&site, "acme/app", "c", "Lost too", &[]);
        site.mock.open_pull("acme/app", &lost_pull, HOUR);
        if is_cloned {
            site.connect(json!({})).await;
        } else {
            site.connect_without_fetching(json!({})).await;
        }
        let commits = |report: &Value, list: &str| {
            Value::from_iter(report["findings"][list].as_array().unwrap().iter().map(|head| head["commit"].clone()))
        };

        let report = check(&site, "early", json!({ "expect_status": "200", "expect_builds": "usual" })).await;
        assert_eq!(commits(&report, "too_recent"), json!([lost]), "{report}");
        assert_eq!(commits(&report, "unbuilt"), json!([lost_pull]), "{report}");
        assert_warns(&report, "stay unconfirmed");

        site.test.execute("UPDATE remote_hints SET activity_at = activity_at - interval '1 hour'").await;
        let report = check(&site, "ci", json!({ "expect_status": "*" })).await;
        // An endpoint that expects all builds ignores skip markers, as its alert does.
        assert_eq!(commits(&report, "unbuilt"), json!([lost, marked_pull, lost_pull, marked]), "{report}");
        assert_eq!(report["findings"]["unbuilt"][0]["branch"], "main");
        assert_eq!(report["findings"]["without_ci"], json!(["acme/empty"]));
        assert_warns(&report, "endpoint set ci --expect-status 'ci/*'");
        assert_warns(&report, "--expect-builds 'usual'");

        let filters = json!({ "expect_status": "*", "branches": ["next"], "expect_pull_requests": "none" });
        assert_eq!(commits(&check(&site, "filtered", filters).await, "unbuilt"), json!([]));
        for table in ["expected_builds", "build_precedents", "outbox_events", "status_read_budgets"] {
            assert_eq!(site.test.count(&format!("SELECT count(*) FROM {table}")).await, 0, "{table}");
        }
    }
}

#[tokio::test]
async fn unreadable_results_are_not_taken_for_a_lack_of_ci() {
    let site = new_site(Dialect::Github).await;
    site.mock.create("acme/app");
    let sha = site.mock.commit("acme/app", "main");
    site.mock.set_check_run("acme/app", &sha, "test", Some("success"));
    site.connect_without_fetching(json!({})).await;
    let assert_gap = async |name: &str, text: &str, checked: i64| {
        let report = check(&site, name, json!({ "expect_status": "*" })).await;
        assert_warns(&report, text);
        assert_eq!(report["findings"]["without_ci"], json!([]));
        assert_eq!(report["checked_repositories"], checked);
    };
    site.mock.set_token_kind(TokenKind::FineGrained);
    assert_gap("fine-grained", "check runs are invisible to a fine-grained token", 1).await;
    site.mock.set_token("another");
    assert_gap("revoked", "rejected the token", 0).await;
    site.test.execute("UPDATE remotes SET connection_id = NULL, upstream_id = NULL").await;
    assert_gap("followed", "--include REPO", 0).await;
}

#[tokio::test]
async fn every_unbuilt_default_branch_of_200_repositories_is_named() {
    let site = new_site(Dialect::Github).await;
    site.mock.set_token_kind(TokenKind::FineGrained);
    site.mock.create("other/template");
    let [parent, head] = ["First", "Second"].map(|message| commit(&site, "other/template", "main", message, &[]));
    let names = Vec::from_iter((0..200).map(|number| format!("acme/app-{number:03}")));
    let unbuilt = Vec::from_iter(names.iter().skip(7).step_by(16));
    for name in &names {
        site.mock.create(name);
        for directory in ["objects", "refs"] {
            let link = site.mock.path(name).join(directory);
            std::fs::remove_dir(&link).unwrap();
            std::os::unix::fs::symlink(site.mock.path("other/template").join(directory), link).unwrap();
        }
        site.mock.add_status(name, if unbuilt.contains(&name) { &parent } else { &head }, "ci/test", "success");
    }
    site.mock.update("acme/app-150", |repository| repository.is_private = false);
    site.connect_without_fetching(json!({})).await;
    site.test.execute("UPDATE remote_hints SET activity_at = now() - interval '1 hour'").await;

    site.mock.throttle(Duration::from_secs(1));
    let report = check(&site, "ci", json!({ "expect_status": "*" })).await;
    assert_eq!((&report["checked_repositories"], &report["warnings"]), (&json!(200), &json!([])));
    let rows = serde_json::from_value::<builds::BuildCheck>(report).unwrap().rows();
    let (label, lines) = &rows[0];
    assert_eq!((*label, lines.len()), ("no build", unbuilt.len()));
    for (line, name) in lines.iter().zip(&unbuilt) {
        assert!(line.text.starts_with(&format!("{name}, main, {head:.7}, ")), "{line:?}");
        assert!(line.text.ends_with(" days ago: \"Second\""), "{line:?}");
        assert_eq!(line.url, Some(format!("{}/{name}/commit/{head}", site.mock.url())));
    }

    let paths = requested_paths(&site);
    assert!(paths.len() < 1000, "{}", paths.len());
    assert!(paths[paths.len() - 200..].iter().all(|path| path.contains("/pulls")), "pull requests come last");
    // Each of the six readers can be refused once, and a public repository is always asked.
    let check_runs = Vec::from_iter(paths.iter().filter(|path| path.contains("/check-runs")));
    assert!(check_runs.len() <= 7 && check_runs.last().unwrap().contains("app-150"), "{check_runs:?}");

    site.mock.fail(Fault::Unavailable);
    assert_warns(&check_again(&site, "ci").await, "ended early. To read everything, run: surehook endpoint test ci");
    assert!(requested_paths(&site).len() - paths.len() < 20, "an unavailable forge ends the check");
}

#[tokio::test]
async fn a_mirror_is_trusted_while_the_listing_shows_no_later_push() {
    let site = new_site(Dialect::Github).await;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    let commit_lists = || requested_paths(&site).iter().filter(|path| path.contains("/commits?")).count();
    let age = "UPDATE remotes SET last_success_at = now() - interval '20 minutes';
               UPDATE remote_hints SET blind_until = now() - interval '1 hour'";
    site.test.execute(age).await;
    check(&site, "ci", json!({ "expect_status": "*" })).await;
    assert_eq!(commit_lists(), 0);
    site.test.execute("UPDATE remote_hints SET changed_at = now()").await;
    check_again(&site, "ci").await;
    assert_eq!(commit_lists(), 1);
}

/// The rows and index entries that were read from the statuses. A connection reports them when it closes.
async fn statuses_read(site: &mut ForgeSite) -> i64 {
    let test = &mut site.test;
    test.database.close().await;
    let clients = "FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'";
    test.until(&format!("(SELECT count(*) {clients}) = 1")).await;
    test.database = Database::connect(test.database_url(), "test", 2).unwrap();
    test.app = App::new(test.database.clone());
    test.count("SELECT sum(pg_stat_get_tuples_returned(oid))::bigint FROM pg_class WHERE relname ~ '^commit_statuses'")
        .await
}

#[tokio::test]
async fn the_check_reads_no_more_at_ten_times_the_history() {
    let mut site = new_site(Dialect::Gitea).await;
    for name in ["acme/busy", "acme/quiet"] {
        site.create(name, &[]);
    }
    site.mock.add_status("acme/quiet", &site.mock.commit("acme/quiet", "main"), "ci/test", "success");
    site.connect_without_fetching(json!({})).await;
    check(&site, "ci", json!({ "expect_status": "*" })).await;
    let mut costs = Vec::new();
    for numbers in ["1, 2000", "2001, 20000"] {
        let history = format!(
            "INSERT INTO commit_statuses (repository_id, sha, state, context, creator)
             SELECT repository_id, md5(n::text) || '00000000', 'success', 'ci/test', 'ci'
               FROM repositories, generate_series({numbers}) AS n WHERE name = 'acme/busy';
             ANALYZE commit_statuses;
             SELECT pg_stat_force_next_flush()"
        );
        site.test.execute(&history).await;
        let before = statuses_read(&mut site).await;
        assert_eq!(check_again(&site, "ci").await["checked_repositories"], 2);
        costs.push(statuses_read(&mut site).await - before);
    }
    println!("statuses read: {costs:?}");
    assert!((1..=costs[0]).contains(&costs[1]), "{costs:?}");
}

#[tokio::test]
async fn an_endpoint_for_pull_requests_is_not_judged_by_the_default_branch() {
    let site = new_site(Dialect::Gitea).await;
    site.mock.create("acme/app");
    commit(&site, "acme/app", "main", "Built", &["ci/test"]);
    commit(&site, "acme/app", "main", "Lost", &[]);
    site.connect(json!({})).await;

    let options = json!({ "format": "gitea", "event_types": ["pull_request"], "expect_status": "ci/pr/*" });
    let report = check(&site, "pulls", options).await;
    let findings = &report["findings"];
    assert_eq!(json!([findings["unbuilt"], findings["too_recent"], report["warnings"]]), json!([[], [], []]));

    site.mock.open_pull("acme/app", &commit(&site, "acme/app", "a", "Proposed", &["ci/merge/test"]), HOUR);
    let report = check_again(&site, "pulls").await;
    assert_warns(&report, "matches none");
    assert_eq!(report["findings"]["suggested_glob"], Value::Null, "ci/* would match the builds of branches");
}
