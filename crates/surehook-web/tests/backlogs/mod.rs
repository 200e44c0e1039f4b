//! No plan depends on what autovacuum last saw: an event reads about as much at ten times the backlog.
//!
//! A queue is nearly empty when it is analyzed, and full when speed matters. PostgreSQL then takes a scan of a whole
//! index for as cheap as a lookup. Its own counters reveal that, also for the statements inside functions and triggers.
//! Nothing runs in the background, and the tables are small enough for `ANALYZE` to read every row.
//!
//! [`events`] and [`pushes`] run the paths, [`reads`] counts, and `backlog.sql` fills the tables. [`costs`] counts
//! what an operator's commands and an idle server cost.

mod costs;
mod events;
mod pushes;
mod reads;

use self::events::EventPath;
use self::pushes::PushPath;
use self::reads::Step;

const BACKLOG: i64 = 200;
const GROWTH: i64 = 10;

/// The moments at which statistics are taken, in the order of a table's life.
const MOMENTS: [(&str, &str); 4] = [
    ("before the first burst", "VACUUM ANALYZE"),
    ("with 40 waiting", "CALL pg_temp.drain_backlog(); CALL pg_temp.add_backlog(40); VACUUM ANALYZE"),
    ("with none waiting", "CALL pg_temp.drain_backlog(); VACUUM ANALYZE"),
    ("during a burst", "ANALYZE; CALL pg_temp.drain_backlog(); VACUUM"),
];

#[tokio::test]
async fn an_event_reads_no_more_at_ten_times_the_backlog() {
    let mut faults = Box::pin(find_faults(&[("never", "")])).await;
    faults.extend(Box::pin(find_faults(&MOMENTS)).await);
    assert!(faults.is_empty(), "these reads grow with the backlog:\n{}", faults.join("\n"));
}

/// Takes a new installation through these moments, with a burst after each.
async fn find_faults(moments: &[(&str, &str)]) -> Vec<String> {
    let mut pushes = Box::pin(PushPath::new()).await;
    let events = EventPath::new(pushes.test()).await;
    pushes.test().execute(include_str!("backlog.sql")).await;
    let mut faults = Vec::new();
    for (bursts, (moment, statements)) in moments.iter().enumerate() {
        // VACUUM cannot be part of a batch.
        for statement in statements.split(';') {
            pushes.test().execute(statement).await;
        }
        // The connections plan now, while the queues are short.
        events.run(pushes.test()).await;
        Box::pin(pushes.run(&events)).await;

        let mut rounds = Vec::new();
        for added in [BACKLOG, BACKLOG * (GROWTH - 1)] {
            pushes.test().execute(&format!("DISCARD PLANS; CALL pg_temp.add_backlog({added})")).await;
            // A plan for a table that has never been large may scan it. A worker replans when such a table grows, and
            // other connections after its next ANALYZE. Here, both replan with the old statistics.
            if bursts == 0 {
                pushes.discard_plans().await;
                events.discard_plans().await;
            }
            let mut steps = events.run(pushes.test()).await;
            steps.extend(Box::pin(pushes.run(&events)).await);
            rounds.push(steps);
        }
        for (small, large) in rounds[0].iter().zip(&rounds[1]) {
            faults.extend(grown_counters(small, large).iter().map(|fault| format!("analyzed {moment}: {fault}")));
        }
    }
    faults
}

fn grown_counters(small: &Step, large: &Step) -> Vec<String> {
    assert!(large.reads.0.values().any(|count| *count > 0), "nothing was counted for {}", large.name);
    let mut faults = Vec::new();
    for (counter, &after) in &large.reads.0 {
        let before = small.reads.get(counter);
        let allowed = if large.visits_backlog {
            // Each of its few statements may scan the backlog once.
            5 * GROWTH * BACKLOG
        } else if counter.starts_with("pages") {
            // An index can gain a level and split pages, and a plan can change to another index that is as good.
            2 * before + 60
        } else {
            // A single scan of the backlog adds three times this margin, which allows for scans of small tables.
            before + 3 * BACKLOG
        };
        if after > allowed {
            faults.push(format!("{} read {after} {counter} instead of {before}", large.name));
        }
    }
    faults
}
