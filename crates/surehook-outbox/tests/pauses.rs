//! `endpoints.paused_by` stays true through the upgrade, and while release 0.12.0 still writes the same rows.

use surehook_outbox::model::pause::PausedBy;
use surehook_outbox::store::endpoints::{self, owner_pauses};

use crate::common::Outbox;

/// It is only stored. No worker runs.
const URL: &str = "https://hooks.acme.invalid/";

// The assignments of release 0.12.0, which does not know the column.
const OLD_PAUSE: &str = "state = 'paused', state_reason = 'abuse'";
/// An administrator who gives this reason makes the same assignment as an owner.
const OLD_OWNER_PAUSE: &str = "state = 'paused', state_reason = 'paused by its owner'";
const OLD_GONE: &str = "state = 'paused', state_reason = 'it answered 410 Gone', gone_reason = 'it answered 410 Gone'";
const OLD_RESUME: &str = "state = 'active', state_reason = NULL";

async fn update(outbox: &Outbox, name: &str, assignments: &str) {
    outbox.sql.batch_execute(&format!("UPDATE endpoints SET {assignments} WHERE name = '{name}'")).await.unwrap();
}

async fn paused_by(outbox: &Outbox, name: &str) -> Option<PausedBy> {
    endpoints::find(&outbox.database, name).await.unwrap().paused_by
}

#[tokio::test]
async fn no_pause_by_the_previous_release_is_an_owners() {
    let outbox = Outbox::new().await;
    let cases: [(&[&str], Option<PausedBy>); 9] = [
        (&["timeout_ms = 500"], Some(PausedBy::Owner)),
        (&[OLD_PAUSE], Some(PausedBy::Operator)),
        (&[OLD_OWNER_PAUSE], Some(PausedBy::Operator)),
        (&[OLD_RESUME], None),
        (&[OLD_RESUME, OLD_PAUSE], Some(PausedBy::Operator)),
        (&[OLD_RESUME, OLD_OWNER_PAUSE], Some(PausedBy::Operator)),
        (&[OLD_RESUME, OLD_GONE], Some(PausedBy::Gone)),
        (&[OLD_RESUME, OLD_GONE, OLD_PAUSE], Some(PausedBy::Operator)),
        (&[OLD_RESUME, "state = 'paused', paused_by = 'a later release'"], Some(PausedBy::Operator)),
    ];
    // Each case starts with an owner's pause by this release.
    for (number, (updates, expected)) in cases.into_iter().enumerate() {
        let name = format!("e{number}");
        let endpoint_id = outbox.endpoint(&name, URL, "owner = 'acme'").await;
        owner_pauses::pause(&outbox.database.session().await.unwrap(), endpoint_id).await.unwrap();
        for assignments in updates {
            update(&outbox, &name, assignments).await;
        }

        let endpoint = endpoints::find(&outbox.database, &name).await.unwrap();
        assert_eq!(endpoint.paused_by, expected, "{updates:?}");
        // The 410 that an older worker has recorded still disables an owned endpoint.
        assert_eq!(endpoint.disabled_at.is_some(), updates.contains(&OLD_GONE), "{updates:?}");
    }
}

#[tokio::test]
async fn the_migration_attributes_each_stored_pause() {
    let outbox = Outbox::new().await;
    let failing = "'it was disabled after failing since 2026-01-01 00:00 UTC'";
    let disabled = format!("state = 'paused', disabled_at = now(), state_reason = {failing}, gone_reason = {failing}");
    let too_wide = "state = 'paused', disabled_at = now(), state_reason = 'its scope can select the events of others'";
    let cases: [(&[&str], Option<PausedBy>); 9] = [
        (&[OLD_GONE, OLD_RESUME], None),
        (&[OLD_PAUSE], Some(PausedBy::Operator)),
        (&["state = 'paused'"], Some(PausedBy::Operator)),
        (&[OLD_OWNER_PAUSE], Some(PausedBy::Owner)),
        (&[OLD_OWNER_PAUSE, "owner = NULL"], Some(PausedBy::Operator)),
        (&[OLD_GONE], Some(PausedBy::Gone)),
        (&[&disabled], Some(PausedBy::Disabled)),
        (&[&disabled, OLD_PAUSE], Some(PausedBy::Operator)),
        (&[&disabled, too_wide], Some(PausedBy::Operator)),
    ];
    for (number, (updates, _)) in cases.iter().enumerate() {
        let name = format!("e{number}");
        outbox.endpoint(&name, URL, "owner = 'acme'").await;
        for assignments in *updates {
            update(&outbox, &name, assignments).await;
        }
    }

    let undo = "DROP FUNCTION outbox_attribute_pause, outbox_note_gone_pause CASCADE;
                ALTER TABLE endpoints DROP COLUMN paused_by CASCADE";
    outbox.sql.batch_execute(undo).await.unwrap();
    outbox.sql.batch_execute(include_str!("../migrations/m0380_paused_by.sql")).await.unwrap();
    for (number, (updates, expected)) in cases.into_iter().enumerate() {
        assert_eq!(paused_by(&outbox, &format!("e{number}")).await, expected, "{updates:?}");
    }
}
