//! Green statuses that prove nothing, and a tolerated failure that still counts. Core's `builds::tests::runs` has the cases.

use serde_json::json;
use surehook_testkit::forge::{Dialect, Run, RunOutcome};

use super::{NOTHING, Stage};
use crate::forges::new_site;

const APP: &str = "acme/app";

#[tokio::test]
async fn a_job_that_older_gitea_has_skipped_is_no_proof() {
    let site = new_site(Dialect::Gitea).await;
    site.create(APP, &[]);
    site.connect(json!({})).await;
    let mut stage = Stage::new(&site.test, "if-passed", json!({})).await;
    let _worker = site.test.start_worker();

    let mut commit = String::new();
    for description in ["Has been skipped", "Successful in 3s"] {
        assert_eq!(stage.sent().await, NOTHING);
        commit = site.mock.commit(APP, "main");
        site.fetch(APP).await;
        site.mock.add_status_with(APP, &commit, "CI / test (push)", "success", json!({ "description": description }));
        stage.sent_after(1).await;
    }
    assert_eq!(stage.sent().await, [commit]);
}

#[tokio::test]
async fn a_job_with_continue_on_error_holds_only_a_hook_that_names_it() {
    for (glob, is_sent) in [("*", true), ("nightly", false)] {
        let site = new_site(Dialect::Github).await;
        site.create(APP, &[]);
        site.connect(json!({})).await;
        let mut stage = Stage::new(&site.test, "if-passed", json!({ "expect_status": glob })).await;
        let _worker = site.test.start_worker();

        let commit = site.mock.commit(APP, "main");
        site.fetch(APP).await;
        let run = Run { workflow: "CI", event: "push", branch: "main" };
        let run = site.mock.add_run(APP, &commit, run, RunOutcome::Passed);
        site.mock.set_job(APP, run, "nightly", "failure");
        site.mock.set_run_state(APP, run, "success");
        assert_eq!(stage.sent_after(1).await.contains(&commit), is_sent, "{glob}: {}", stage.shown(&commit).await);
    }
}
