//! An error of one route is no answer. It postpones the verdicts that need that answer, and no others.

use surehook_testkit::forge::{Dialect, Fault, Run, RunOutcome};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::bystanders::{TESTS, settle, watch};
use super::forge_results::{APP, deliver, push};

#[tokio::test]
async fn an_unreadable_release_postpones_only_the_verdict_on_its_tag() {
    let receiver = Receiver::accepting().await;
    let site = watch(Dialect::Github, &receiver, "never", 1, |site, sha| {
        site.mock.add_run(APP, sha, TESTS, RunOutcome::Passed);
    })
    .await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;
    let release = |tag: &str, commit: &str| {
        site.mock.git(APP, ["tag", tag, commit]);
        site.mock.update(APP, |repository| _ = repository.releases.insert(tag.to_owned(), false));
        site.mock.git(APP, ["rev-parse", commit])
    };

    let publish = Run { workflow: "Publish", event: "release", branch: "v1" };
    site.mock.add_run(APP, &release("v1", "main"), publish, RunOutcome::Passed);
    deliver(&site).await;
    settle(&site, &mut check).await;
    assert_eq!(settle(&site, &mut check).await, "finished");

    // No release has started a build of a tag like the second.
    site.mock.fail(Fault::Route("/releases/", MockResponse::status(502)));
    for tag in ["v2", "nightly-1"] {
        release(tag, "main~");
        deliver(&site).await;
    }
    push(&site, "main").await;
    settle(&site, &mut check).await;
    assert_eq!(check.states_after(2).await, "finished expected dismissed missing");

    // The outage restarts the deadline.
    site.mock.recover();
    check.states_after(2).await;
    assert_eq!(check.states_after(2).await, "finished missing dismissed missing");
}
