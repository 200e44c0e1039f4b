//! The record of a default branch continues under its new name. Core's `records` tests have the cases.

use surehook_testkit::forge::{Dialect, Run, RunOutcome};
use surehook_testkit::receiver::Receiver;

use super::bystanders::{TESTS, settle, watch};
use super::forge_results::{APP, deliver, push};
use crate::problems::assert_reported;

#[tokio::test]
async fn a_workflow_that_names_the_old_default_branch_is_seen_to_stop() {
    let receiver = Receiver::accepting().await;
    let deploy = Run { workflow: "Deploy", ..TESTS };
    let site = watch(Dialect::Github, &receiver, "never", 20, |site, sha| {
        for run in [TESTS, deploy] {
            site.mock.add_run(APP, sha, run, RunOutcome::Passed);
        }
    })
    .await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;
    let built = push(&site, "main").await;
    for run in [TESTS, deploy] {
        site.mock.add_run(APP, &built, run, RunOutcome::Passed);
    }
    assert_eq!(settle(&site, &mut check).await, "finished");

    site.mock.git(APP, ["branch", "--move", "main", "trunk"]);
    site.mock.git(APP, ["symbolic-ref", "HEAD", "refs/heads/trunk"]);
    site.mock.update(APP, |repository| repository.default_branch = "trunk".into());
    deliver(&site).await;
    for _ in 0..3 {
        site.mock.add_run(APP, &push(&site, "trunk").await, Run { branch: "trunk", ..TESTS }, RunOutcome::Passed);
        assert_eq!(settle(&site, &mut check).await, "finished");
    }
    let alert = assert_reported(&site.test, "workflow_stopped").await.to_string();
    assert!(alert.contains(r#"stopped in acme/app: \"Deploy\""#), "{alert}");
}
