//! Shared repositories in which Git does not run surehook's hooks. The gate has the cases with one account.

use serde_json::Value;
use surehook_testkit::eventually;

use super::IS_WITHDRAWN;
use super::site::{BY_GROUP, COMMANDS, MEMBER, OBSOLETE_ACL, OWNER, Site};
use crate::world::DEADLINE;

const HOOKS_PATH: &str = "set_key core.hooksPath /dev/null";
const OWN_HOOK: &str = "install -o $OWNER /bin/true hooks/reference-transaction";

/// The findings of `doctor` about updates that nothing records.
fn unrecorded(site: &Site) -> Vec<Value> {
    let mut findings = site.findings();
    findings.retain(|finding| finding["kind"] == "updates_unrecorded");
    findings
}

#[tokio::test]
async fn the_owner_keeps_the_reflogs_of_0_9_0_without_their_acl() {
    for (command, obstacle) in [("import", HOOKS_PATH), ("watch", OWN_HOOK)] {
        let Some(site) = Site::new(&format!("{BY_GROUP}; {obstacle}")).await else { return };
        let acl = format!("setfacl --set {OBSOLETE_ACL} logs; setfacl -d --set {OBSOLETE_ACL} logs");
        site.add_like_0_9_0(command, &acl);
        site.push(OWNER, "main").unwrap();

        site.serve_until(&format!("grep -q addedLogsFolder config || {{ {IS_WITHDRAWN}; }}")).await;
        assert_eq!(site.named_in_acls(), "");
        site.assert_owner_can_push_with(OWNER);

        site.remove(command);
        site.assert_events(5).await;
    }
}

#[tokio::test]
async fn an_account_that_has_pushed_is_not_locked_out_and_an_alert_leads_to_the_fix() {
    for (command, obstacle, reason) in [("import", HOOKS_PATH, "core.hooksPath"), ("watch", OWN_HOOK, "is not")] {
        let Some(site) = Site::new(&format!("{BY_GROUP}; {obstacle}")).await else { return };
        site.push(MEMBER, "main").unwrap();
        site.add(command);
        // Afterwards no file shows the second account.
        site.in_repository("chown -R $OWNER .");

        let world = &site.fixture.world;
        let _server = world.serve();
        let open = "SELECT details FROM alerts WHERE kind = 'updates_unrecorded' AND resolved_at IS NULL";
        let alert = eventually(DEADLINE, async || world.sql.query_opt(open, &[]).await.unwrap()).await;
        assert!(alert.get::<_, &str>(0).contains(reason), "{alert:?}");
        site.assert_owner_can_push_with(MEMBER);

        site.as_root(unrecorded(&site)[0]["advice"].as_str().unwrap().split_once(": ").unwrap().1);
        site.assert_owner_can_push_with(MEMBER);
        assert_eq!(site.in_repository("wc -l <logs/refs/heads/main"), "2\n");
        eventually(DEADLINE, async || world.sql.query_opt(open, &[]).await.unwrap().is_none().then_some(())).await;
    }
}

#[tokio::test]
async fn a_rejected_push_of_a_new_account_sets_the_reflogs_aside() {
    for command in COMMANDS {
        let Some(site) = Site::new(&format!("{BY_GROUP}; {HOOKS_PATH}")).await else { return };
        site.add(command);
        site.push(OWNER, "main").unwrap();
        assert_eq!(unrecorded(&site).len(), 0);
        assert!(site.push(MEMBER, "main").unwrap_err().contains("Permission denied"));

        site.serve_until(IS_WITHDRAWN).await;
        site.assert_owner_can_push_with(MEMBER);
        assert_eq!(site.in_repository("cat surehook-reflogs-*/refs/heads/main | wc -l"), "1\n");
        assert_eq!(unrecorded(&site).len(), 1);
    }
}

#[tokio::test]
async fn central_hooks_that_run_those_of_the_repository_are_not_reported() {
    let central = r#"mkdir central; printf '#!/bin/sh\nexec "hooks/${0##*/}" "$@"\n' >central/reference-transaction
                     chmod +x central/*; set_key core.hooksPath central"#;
    let Some(site) = Site::new(BY_GROUP).await else { return };
    site.push(MEMBER, "main").unwrap();
    site.in_repository(central);
    site.add("watch");
    site.assert_owner_can_push_with(MEMBER);
    assert_eq!(unrecorded(&site).len(), 0);

    site.in_repository("chmod g-w surehook-pushes");
    assert_eq!(unrecorded(&site).len(), 1);

    site.remove("watch");
    site.assert_events(4).await;
}
