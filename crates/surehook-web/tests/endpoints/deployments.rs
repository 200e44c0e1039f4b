//! The page of an endpoint that deploys.

use serde_json::json;
use surehook_testkit::receiver::Receiver;

use crate::browser::Browser;
use crate::support::test_app;

#[tokio::test]
async fn the_page_names_the_last_commit_sent_and_offers_no_test() {
    let test = test_app().await;
    let hook = Receiver::accepting().await;
    test.create_repository("app").await;
    let options = json!({ "repository": "app", "send": "latest", "paths": ["api/**"] });
    test.add_endpoint("prod", &hook.url("/"), options).await;
    let _services = (test.start_worker(), test.start_deployments());

    let work = test.checkout("app").await;
    let sent = work.commit("api/main", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.drained().await;
    work.commit("web/page", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.drained().await;

    let page = Browser::sign_in(&test).await.page("/-/endpoints/prod").await;
    let card = page.split_once("Last sent").unwrap().1.split_once("</table>").unwrap().0;
    for text in [&sent[..7], "1 push", "no selected path has changed"] {
        assert!(card.contains(text), "{text}: {card}");
    }
    assert!(!page.contains("Send test"));
}
