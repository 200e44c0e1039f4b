//! Lists return exactly the matching rows, and read few others.

use surehook_outbox::store::history::{self, DeliverySelection};
use surehook_outbox::store::operate::DeliveryStatus;
use uuid::Uuid;

use super::{command, connect, seeded};
use crate::world::World;

async fn id_of(world: &World, name: &str) -> Uuid {
    world.sql.query_one("SELECT md5($1::text)::uuid", &[&name]).await.unwrap().get(0)
}

#[tokio::test]
async fn pages_of_deliveries_agree_with_the_status_view() {
    const PAGE: i64 = 12;
    let world = seeded(1_200).await;
    command(&world, "dlq replay --endpoint chat --force");
    // One repository's event in the lanes of another.
    let stray =
        "SELECT outbox_enqueue('Stray', md5('dormant')::uuid::text, '{}', NULL, md5('team-0/app-0')::uuid::text);
                 CREATE TEMPORARY TABLE expected AS SELECT * FROM outbox_status";
    world.sql.batch_execute(stray).await.unwrap();
    let oracle = "SELECT delivery_id FROM expected WHERE status = coalesce($1, status) AND endpoint_id = coalesce($2, endpoint_id)
                     AND ($3::text[] IS NULL OR aggregate_id = ANY ($3)) ORDER BY created_at DESC, lane_id, seq DESC LIMIT $4";
    let (database, mut selection, mut endpoints) = (connect(&world), DeliverySelection::default(), vec![None]);
    for name in ["ci", "chat", "team-1", "rare"] {
        endpoints.push(Some(id_of(&world, name).await));
    }
    let two = vec![id_of(&world, "dormant").await.to_string(), id_of(&world, "team-1/app-1").await.to_string()];
    let statuses = DeliveryStatus::WORDS.iter().copied().map(Some).chain([None]);
    for (status, endpoint_id) in statuses.flat_map(|status| endpoints.iter().map(move |id| (status, *id))) {
        for aggregate_ids in [None, Some(two.clone()), Some(Vec::new())] {
            let rows = world.sql.query(oracle, &[&status, &endpoint_id, &aggregate_ids, &(3 * PAGE)]).await.unwrap();
            selection.status = status.and_then(DeliveryStatus::from_word);
            (selection.endpoint_id, selection.aggregate_ids) = (endpoint_id, aggregate_ids);
            let (mut found, mut after) = (Vec::new(), None);
            for _ in 0..3 {
                let page = history::deliveries(&database, &selection, after, PAGE).await.unwrap();
                found.extend(page.iter().map(|delivery| delivery.delivery_id));
                let Some(last) = page.get(PAGE as usize - 1) else { break };
                after = Some((last.created_at, last.lane_id, last.seq));
            }
            assert_eq!(found, rows.iter().map(|row| row.get(0)).collect::<Vec<Uuid>>(), "{selection:?}");
        }
    }
}

/// The rows and index entries read so far from the weekly tables. A connection reports them when it closes.
async fn rows_read(world: &World) -> i64 {
    let closed = "SELECT (count(*) = 1)::integer::bigint FROM pg_stat_activity
                   WHERE datname = current_database() AND backend_type = 'client backend'";
    world.until("the end of the command's connections", closed).await;
    let sql = "SELECT sum(pg_stat_get_tuples_returned(oid))::bigint FROM pg_class WHERE relispartition";
    world.count(sql).await
}

#[tokio::test]
async fn a_page_reads_a_small_part_of_the_history() {
    let world = seeded(16_000).await;
    world
        .sql
        .batch_execute("SET default_statistics_target = 3; ANALYZE; SELECT pg_stat_force_next_flush()")
        .await
        .unwrap();
    let by_commit = format!("event list --commit {}", &id_of(&world, "commit 99").await.to_string()[..7]);
    for (list, items) in [
        ("delivery list", 3),
        ("delivery list --state pending", 3),
        ("delivery list --state published", 3),
        ("delivery list --state failed", 3),
        ("delivery list --state skipped", 3),
        ("delivery list --state cancelled", 3),
        ("delivery list --endpoint chat", 3),
        ("delivery list --endpoint rare", 3),
        ("delivery list --endpoint unused", 0),
        ("delivery list --repo dormant", 3),
        ("delivery list --repo team-0/app-0", 3),
        ("delivery list --repo team-0/app-0 --endpoint team-2", 0),
        ("event list", 3),
        ("event list --repo dormant --ref main", 3),
        ("event list --ref main", 3),
        ("event list --ref v0.1", 1),
        (&by_commit, 1),
    ] {
        let before = rows_read(&world).await;
        assert_eq!(command(&world, &format!("{list} --limit 3")).as_array().unwrap().len(), items, "{list}");
        let read = rows_read(&world).await - before;
        assert!((items as i64..400).contains(&read), "{list} read {read} rows");
    }
}

#[tokio::test]
async fn a_cause_selects_exactly_its_group() {
    let world = seeded(400).await;
    let errors =
        ["no answer within 10 s", "no response within 5 s", "cannot resolve ci", "invalid certificate", "os error 111"];
    let vary = "UPDATE outbox_dlq SET last_status_code = NULL, last_error = ($1::text[])[seq / 10] WHERE endpoint_name = 'rare' AND seq < 60";
    world.sql.execute(vary, &[&errors.as_slice()]).await.unwrap();
    let groups = surehook_outbox::store::operate::count_by_cause(&connect(&world)).await.unwrap();
    let of_rare = groups.iter().filter(|group| group.endpoint_name == "rare");
    assert_eq!(
        of_rare.map(|group| (group.cause.as_str(), group.letters)).collect::<Vec<_>>(),
        [("timeout", 2), ("certificate", 1), ("dns", 1), ("http_404", 1), ("unreachable", 1)]
    );
    let replay = "dlq replay --endpoint rare --cause timeout --force";
    assert_eq!(command(&world, &format!("{replay} --dry-run"))["replayable"], 2);
    assert_eq!(command(&world, replay)["replayed"], 2);
    assert_eq!(command(&world, "dlq dismiss --cause dns")["dismissed"], 1);
    assert_eq!(world.count("SELECT sum(seq)::bigint FROM outbox_dlq WHERE state <> 'dead'").await, 10 + 20 + 30);
    let older_workers_step = "UPDATE outbox_jobs SET after_delivery_id = gen_random_uuid()";
    let refusal = world.sql.batch_execute(older_workers_step).await.unwrap_err();
    assert_eq!(refusal.as_db_error().unwrap().constraint(), Some("outbox_jobs_cause_needs_newer_worker"));
}
