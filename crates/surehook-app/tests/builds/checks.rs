//! The check of an expected status against the heads that a forge already has.

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::builds;
use surehook_test_app::{ForgeSite, view};
use surehook_testkit::forge::{Dialect, TokenKind};

use crate::forges::new_site;

const HOUR: SignedDuration = SignedDuration::from_hours(1);

/// Adds a commit with an old date to a branch, and reports these contexts for it.
fn commit(site: &ForgeSite, name: &str, branch: &str, message: &str, contexts: &[&str]) -> String {
    let mock = &site.mock;
    let ref_name = format!("refs/heads/{branch}");
    let tree = mock.git(name, ["mktree"]);
    let parent = mock.git(name, ["for-each-ref", "--format=%0aparent %(objectname)", ref_name.as_str()]);
    let person = "Ada <ada@example.org> 1700000000 +0000";
    let text = format!("tree {tree}{parent}\nauthor {person}\ncommitter {person}\n\n{message}\n");
    std::fs::write(mock.path(name).join("new-commit"), text).unwrap();
    let sha = mock.git(name, ["hash-object", "-w", "-t", "commit", "new-commit"]);
    mock.git(name, ["update-ref", ref_name.as_str(), sha.as_str()]);
    for context in contexts {
        mock.add_status(name, &sha, context, "success");
    }
    sha
}

async fn check(site: &ForgeSite, name: &str, mut options: Value) -> Value {
    options["repository"] = "acme/*".into();
    options["url"] = Value::Null;
    site.test.add_endpoint(name, "", options).await;
    view(Box::pin(builds::check(&site.test.app, name)).await.unwrap())
}

fn assert_warns(report: &Value, text: &str) {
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
        commit(&site, "acme/skipped", "main", "Built", &["ci/test"]);
        commit(&site, "acme/skipped", "main", "Tidy [skip ci]", &[]);
        site.mock.open_pull("acme/app", &commit(&site, "acme/app", "a", "Built too", &["ci/test"]), HOUR);
        site.mock.open_pull("acme/app", &commit(&site, "acme/app", "b", "Tidy [skip ci]", &[]), HOUR);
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
        assert_warns(&report, "stay unconfirmed");

        site.test.execute("UPDATE remote_hints SET activity_at = activity_at - interval '1 hour'").await;
        let report = check(&site, "ci", json!({ "expect_status": "*" })).await;
        assert_eq!(commits(&report, "unbuilt"), json!([lost, lost_pull]), "{report}");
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
    let assert_gap = async |name: &str, text: &str| {
        let report = check(&site, name, json!({ "expect_status": "*" })).await;
        assert_warns(&report, text);
        assert_eq!(report["findings"]["without_ci"], json!([]));
        assert_eq!(report["checked_repositories"], 0);
    };
    site.mock.set_token_kind(TokenKind::FineGrained);
    assert_gap("fine-grained", "need a classic token").await;
    site.mock.set_token("another");
    assert_gap("revoked", "rejected the token").await;
    site.test.execute("UPDATE remotes SET connection_id = NULL, upstream_id = NULL").await;
    assert_gap("followed", "--include REPO").await;
}
