//! The flags that select from the history, on the one that the list benchmark seeds.

use serde_json::Value;

use crate::world::World;

#[tokio::test]
async fn flags_select_deliveries_and_the_dead_letters_of_one_cause() {
    let world = World::new().await;
    let seed = include_str!("../../../benches/lists.sql").replace(":deliveries", "400");
    world.sql.batch_execute(&seed).await.unwrap();
    let vary = "UPDATE outbox_dlq SET last_status_code = NULL,
                       last_error = (ARRAY['no response within 5 s', 'cannot resolve ci'])[seq / 10]
                 WHERE endpoint_name = 'rare' AND seq < 30";
    world.sql.batch_execute(vary).await.unwrap();
    let command = |line: &str| -> Value { world.json(&Vec::from_iter(line.split(' '))) };

    let failed = command("delivery list --repo dormant --endpoint rare --state failed --limit 3");
    let failed = failed.as_array().unwrap();
    assert_eq!(failed.len(), 3);
    assert!(failed.iter().all(|delivery| delivery["endpoint_name"] == "rare" && delivery["status"] == "failed"));
    let replay = "dlq replay --endpoint rare --cause timeout --force";
    assert_eq!(command(&format!("{replay} --dry-run"))["replayable"], 1);
    assert_eq!(command(replay)["replayed"], 1);
    assert_eq!(command("dlq dismiss --cause dns")["dismissed"], 1);
}
