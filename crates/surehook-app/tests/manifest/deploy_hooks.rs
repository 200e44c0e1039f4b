//! The rules for a new deploy hook, and the manifests of stored ones.

use serde_json::{Value, json};

use super::Site;

const HOOK: &str = "[endpoints.prod]\nurl = 'http://127.0.0.1:9/'\nallow_private = true\nrepositories = ['*']\n\
                    event_types = ['push']\n";

async fn skips_deletions(site: &Site) -> Value {
    crate::operations::show_endpoint(&site.app, "prod").await["filter"]["skip_deletions"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_hook_selects_refs_and_skips_deletions() {
    let site = Site::new().await;
    let failure = site.failure(&format!("{HOOK}send = 'latest'"), json!({ "dry_run": true })).await;
    assert!(failure.contains("must select the refs"), "{failure}");

    for (keys, is_skipping) in [
        ("send = 'latest'", true),
        ("send = 'always'", false),
        ("send = 'latest'\nskip_deletions = false", false),
        ("send = 'always'\nskip_deletions = false", false),
        ("send = 'latest'", true),
    ] {
        let manifest = format!("{HOOK}branches = ['main']\n{keys}");
        site.apply(&manifest, json!({})).await;
        assert_eq!(skips_deletions(&site).await, is_skipping, "{keys}");
        assert_eq!(site.apply(&manifest, json!({})).await["changes"], json!([]), "{keys}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manifest_of_a_stored_hook_without_filters_changes_nothing() {
    let site = Site::new().await;
    let manifest = format!("{HOOK}send = 'latest'\n");
    site.apply(&format!("{manifest}branches = ['main']"), json!({})).await;
    site.app.execute("UPDATE endpoints SET routing = NULL").await;

    assert_eq!(site.apply(&manifest, json!({})).await["changes"], json!([]));
    assert_eq!(site.exported_tables().await["endpoints"]["prod"]["skip_deletions"], false);
}
