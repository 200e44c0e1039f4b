//! A verdict on one message is not a verdict on the receiver.

use surehook_outbox::store::operate::{ReplaySettings, redeliver};
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::common::Outbox;

/// A lane with these pushes, each a branch and a number or a tag, at a URL that has worked. A name with a dot is the
/// type of another event.
async fn lane_of(pushes: &[&str], receiver: &Receiver, settings: &str) -> Outbox {
    let outbox = Outbox::new().await;
    outbox.endpoint("ci", &receiver.url("/"), &format!("not_found = 'auto', max_attempts = 4{settings}")).await;
    let mut sql = "INSERT INTO endpoint_successes SELECT endpoint_id, now() FROM endpoints;".to_owned();
    for push in pushes {
        let branch = push.trim_end_matches(char::is_numeric);
        let name = if branch == "v" { format!("tags/{push}") } else { format!("heads/{branch}") };
        let payload = format!(r#"{{"name":"{push}","ref":"refs/{name}"}}"#);
        let event_type = if push.contains('.') { *push } else { "RepositoryPushed" };
        sql += &format!("SELECT outbox_enqueue_many(ARRAY['{event_type}'], ARRAY['app'], ARRAY['{payload}'::bytea]);");
    }
    outbox.sql.batch_execute(&sql).await.unwrap();
    outbox
}

fn names(receiver: &Receiver) -> Vec<String> {
    receiver.requests().iter().map(|request| request.text().split('"').nth(3).unwrap().to_owned()).collect()
}

async fn accepting_only(word: &'static str, otherwise: u16) -> Receiver {
    Receiver::start(move |request| MockResponse::status(if request.text().contains(word) { 200 } else { otherwise }))
        .await
}

async fn until_ended(outbox: &Outbox, deliveries: u32) {
    outbox.until(&format!("SELECT done_seq = {deliveries} FROM outbox_lanes")).await;
}

#[tokio::test]
async fn pushes_pass_the_refs_that_get_404() {
    let receiver = accepting_only("main", 404).await;
    let outbox = lane_of(&["docs1", "docs2", "wiki1", "docs3", "main1", "main2"], &receiver, "").await;
    let _worker = outbox.worker();
    until_ended(&outbox, 2).await;
    receiver.wait_for(receiver.requests().len() + 12).await;
    assert_eq!(Vec::from_iter(names(&receiver).into_iter().filter(|name| name.contains("main"))), ["main1", "main2"]);
    assert_eq!(outbox.states().await, [("pending".to_owned(), 4), ("published".to_owned(), 2)]);
    receiver.respond_to_all(MockResponse::status(200));
    outbox.drained().await;
    let misplaced = "SELECT count(*) FROM outbox_attempts AS a FULL JOIN outbox_deliveries AS d USING (lane_id, seq)
                      WHERE a.delivery_id IS DISTINCT FROM d.delivery_id";
    assert_eq!(outbox.count(misplaced).await, 0);
}

#[tokio::test]
async fn an_outage_behind_a_404_loses_nothing_whenever_it_ends() {
    for (first_accepted, expected) in
        [("main1", ["main1", "main2", "topic1", "topic2"]), ("topic1", ["topic1", "main1", "main2", "topic2"])]
    {
        let receiver = Receiver::start(|_| MockResponse::status(404)).await;
        let outbox = lane_of(&["main1", "main2", "topic1", "topic2"], &receiver, "").await;
        let _worker = outbox.worker();
        receiver.wait_for(8).await;
        let mut is_up = false;
        receiver.set_script(move |request| {
            is_up |= request.text().contains(first_accepted);
            MockResponse::status(if is_up { 200 } else { 404 })
        });
        outbox.drained().await;
        let names = names(&receiver);
        let (refused, accepted) = names.split_at(names.len() - 4);
        assert_eq!(accepted, expected);
        assert!(refused.iter().all(|name| name.ends_with('1')), "{refused:?}");
        assert_eq!(outbox.states().await, [("published".to_owned(), 4)]);
    }
}

#[tokio::test]
async fn nothing_overtakes_in_a_blocking_lane_among_tags_or_around_other_events() {
    for (pushes, settings) in [
        (&["docs1", "main1"][..], ", on_dead = 'block'"),
        (&["v1", "v2"], ""),
        (&["order.created", "order.paid"], ""),
        (&["docs1", "order.paid", "main1"], ""),
    ] {
        let receiver = accepting_only(pushes[1], 404).await;
        let outbox = lane_of(pushes, &receiver, settings).await;
        let _worker = outbox.worker();
        receiver.wait_for(6).await;
        assert_eq!(names(&receiver)[..6], [pushes[0]; 6]);
    }
}

/// A trigger ends the claim before or after the lane is renumbered, as a crash would.
#[tokio::test]
async fn an_interrupted_overtaking_only_repeats_the_accepted_push() {
    for step in [
        "UPDATE ON outbox_attempts FOR EACH ROW",
        "INSERT ON outbox_attempts FOR EACH ROW WHEN (NEW.status_code = 200)",
    ] {
        let receiver = accepting_only("main", 404).await;
        let outbox = lane_of(&["docs1", "main1"], &receiver, "").await;
        let fail_once = format!(
            "CREATE SEQUENCE calls;
             CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
                 $$ BEGIN PERFORM 1 / (nextval('calls') - 1); RETURN NEW; END $$;
             CREATE TRIGGER fail BEFORE {step} EXECUTE FUNCTION fail()"
        );
        outbox.sql.batch_execute(&fail_once).await.unwrap();
        let _worker = outbox.worker();
        until_ended(&outbox, 1).await;
        assert_eq!(names(&receiver).iter().filter(|name| *name == "main1").count(), 2, "{step}");
        assert_eq!(outbox.states().await, [("pending".to_owned(), 1), ("published".to_owned(), 1)], "{step}");
    }
}

#[tokio::test]
async fn an_attempt_ahead_of_its_schedule_is_not_counted() {
    let receiver = accepting_only("main", 403).await;
    let outbox = lane_of(&["docs1"], &receiver, ", retry_max_delay_ms = 300000").await;
    // The short wait after a transient failure does not replace the wait after the last rejection.
    let history = "
        UPDATE outbox_lanes SET attempts = 4, strikes = 3;
        INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, started_at, duration_ms, created_at)
        SELECT lane_id, seq, attempt, delivery_id, outcome, now() - ago_s * interval '1 second', 1, now()
          FROM outbox_deliveries,
               (VALUES (1, 'strike', 40), (2, 'strike', 35), (3, 'strike', 5), (4, 'busy', 3)) AS a (attempt, outcome, ago_s)";
    outbox.sql.batch_execute(history).await.unwrap();
    let _worker = outbox.worker();
    outbox.until("SELECT attempts = 5 AND strikes = 3 FROM outbox_lanes").await;
}

#[tokio::test]
async fn withheld_pushes_and_their_redeliveries_pass_a_redelivery_that_gets_404() {
    let receiver = accepting_only("main", 404).await;
    let pushes = ["docs1", "wiki1", "docs2", "main1", "docs3"];
    let outbox = lane_of(&pushes, &receiver, ", expect_status = 'ci', send = 'if-missing'").await;
    let requested = "UPDATE outbox_deliveries SET replay = seq = 1, has_new_id = seq = 3";
    outbox.sql.batch_execute(requested).await.unwrap();
    let main = outbox.sql.query_one("SELECT delivery_id FROM outbox_deliveries WHERE seq = 4", &[]).await.unwrap();
    let _worker = outbox.worker();
    until_ended(&outbox, 3).await;
    assert_eq!(outbox.states().await, [("pending".to_owned(), 2), ("skipped".to_owned(), 3)]);

    redeliver(&outbox.database, main.get(0), &ReplaySettings::default()).await.unwrap();
    until_ended(&outbox, 4).await;
    receiver.respond_to_all(MockResponse::status(200));
    outbox.drained().await;
    let mut names = names(&receiver);
    names.dedup();
    assert_eq!(names, ["docs1", "main1", "docs1", "docs2"]);
}
