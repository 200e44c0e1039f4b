//! The options and exit codes of `delivery redeliver`.

use surehook_testkit::receiver::Receiver;

use crate::world::World;

#[tokio::test]
async fn an_outdated_redelivery_fails_without_anyway_and_can_get_a_new_id() {
    let world = World::new().await;
    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "*", &receiver.url("/"), &[]);
    let push = r#"SELECT outbox_enqueue('RepositoryPushed', 'app', '{"ref":"refs/heads/main"}'::bytea)"#;
    for _ in 0..2 {
        world.sql.batch_execute(push).await.unwrap();
    }
    let _worker = world.worker();
    world.drained().await;
    let requests = receiver.requests();
    let [old, new] = [0, 1].map(|index| requests[index].header("x-webhook-id").unwrap());

    let refused = world.command(&world.database_url, &["delivery", "redeliver", old]).output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains(new), "{refused:?}");
    let queued = world.json(&["delivery", "redeliver", old, "--force", "--new-id"]);
    assert_eq!(queued["redelivery_of"], old);
    assert_ne!(queued["delivery_id"], old);
}
