//! A GitHub App as the credential of a connection in a manifest.

use serde_json::json;
use surehook_testkit::forge::{APP_ID, APP_KEY, Dialect, MockForge, OTHER_APP_KEY, TOKEN};

use super::{Site, changes};

#[tokio::test(flavor = "multi_thread")]
async fn an_app_is_applied_and_exported_without_its_key() {
    let mut site = Site::new().await;
    let forge = MockForge::start(Dialect::Github).await;
    forge.install_app("acme");
    site.add_file("token", TOKEN);
    site.add_file("app.pem", &APP_KEY.replace('\n', "\r\n"));
    let table =
        format!("[forges.acme]\nkind = 'github'\nurl = '{}'\norg = 'acme'\nallow_private = true\n", forge.url());
    let with_token = format!("{table}token = {{ file = 'token' }}");
    let with_app = format!("{table}app_id = {APP_ID}\napp_key = {{ file = 'app.pem' }}");

    let inline = format!("{table}app_id = {APP_ID}\napp_key = 'text'");
    assert!(site.failure(&inline, json!({})).await.contains("Write app_key = { file"));
    let offline = site.apply(&with_app, json!({ "offline": true })).await;
    assert!(offline["warnings"].to_string().contains("app_key will send file:app.pem"), "{offline}");
    assert_eq!(forge.counts().api, 0);

    assert_eq!(changes(&site.apply(&with_app, json!({})).await), ["create forge acme"]);
    let exported = site.export().await;
    assert!(exported.contains("app_id = 4242\napp_key = { env = \"SUREHOOK_FORGE_ACME_APP_KEY\", keep = true }"));
    assert!(!exported.contains("PRIVATE KEY") && !exported.contains("token ="), "{exported}");
    for manifest in [&with_app, &exported] {
        assert_eq!(site.apply(manifest, json!({})).await["changes"], json!([]));
    }

    forge.set_app_key(OTHER_APP_KEY);
    site.add_file("app.pem", OTHER_APP_KEY);
    for manifest in [&with_app, &with_token, &with_app] {
        let applied = site.apply(manifest, json!({})).await;
        assert_eq!(changes(&applied), ["update forge acme"]);
        assert!(!applied.to_string().contains("PRIVATE KEY"), "{applied}");
        assert_eq!(site.apply(manifest, json!({})).await["changes"], json!([]));
    }
}
