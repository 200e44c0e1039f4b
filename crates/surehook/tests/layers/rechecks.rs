//! Finds the statements for which PostgreSQL 18.0 to 18.6 can return wrong rows, in Rust and inside SQL functions.
//!
//! A statement that locks, updates or deletes a row rechecks it if it has changed concurrently. The recheck initializes
//! the part of the plan that found the row once more, and also every subquery and WITH query. That damages their scans
//! of partitioned tables, in the ways that [`Hazard`] lists. The other scans of the main query are spared, so the
//! remedy is a join there.

mod functions;
mod plan;

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};

use surehook_testkit::postgres::TestDatabase;
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, NoTls};

use self::plan::{Hazard, Plan};
use super::statements::{commands, declared_statements, migrated_database};

/// The hazards that cannot take effect, for a reason that the plan does not show.
const REVIEWED: [(&str, Hazard); 2] = [
    // The WITH query has ended before the first lane is locked.
    ("LOCK_FOLLOWING", Hazard::PrunedTwice),
    // Only an updated row is rechecked, and nothing updates outbox_kept_events.
    ("RELEASE_EVENTS", Hazard::OuterValues),
];

/// Only a nested loop prunes for each outer row. EXPLAIN does not show that, but the planner's own output does.
const PRINT_PLANS: &str = "
    SET plan_cache_mode = force_generic_plan; SET enable_hashjoin = off; SET enable_mergejoin = off;
    SET client_min_messages = log; SET debug_print_plan = on; SET debug_pretty_print = off";

const LOCK_LANES: &str = "WITH l AS MATERIALIZED (SELECT lane_id, updated_at FROM outbox_lanes FOR UPDATE)";
const BODY_OF_LANE: &str = "SELECT b.body FROM outbox_bodies AS b WHERE b.created_at = l.updated_at";

#[tokio::test]
async fn no_recheck_damages_a_scan() {
    let planner = Planner::connect().await;
    let mut found = BTreeSet::new();

    for (path, sql) in declared_statements() {
        let name = path.rsplit("::").next().unwrap();
        for command in commands(&sql).into_iter().filter(|command| is_query(command) && may_lock_rows(command)) {
            found.extend(planner.hazards_of(command).await.into_iter().map(|hazard| (name.to_owned(), hazard)));
        }
    }
    found.extend(planner.hazards_in_functions().await);

    assert_eq!(found, BTreeSet::from(REVIEWED.map(|(name, hazard)| (name.to_owned(), hazard))));
}

#[tokio::test]
async fn a_scan_is_judged_by_its_place_in_the_plan() {
    let planner = Planner::connect().await;
    let recent_body = format!("{BODY_OF_LANE} AND b.created_at >= $1 LIMIT 1");
    let any_body = format!("{BODY_OF_LANE} LIMIT 1");
    let join = format!("l LEFT JOIN LATERAL ({recent_body}) AS b ON true");

    for (sql, expected) in [
        // A claim that reads renderings in this way sends bodies without their headers.
        (format!("{LOCK_LANES} SELECT ({recent_body}) FROM l"), Some(Hazard::PrunedTwice)),
        (
            format!("{LOCK_LANES}, r AS MATERIALIZED (SELECT b.body FROM {join}) SELECT body FROM r"),
            Some(Hazard::PrunedTwice),
        ),
        (format!("{LOCK_LANES} SELECT b.body FROM {join}"), None),
        (format!("{LOCK_LANES} SELECT ({any_body}) FROM l"), Some(Hazard::FreedMemory)),
        (format!("UPDATE outbox_lanes AS l SET epoch = 1 RETURNING ({any_body})"), None),
        (format!("UPDATE outbox_lanes AS l SET epoch = length(({any_body}))"), Some(Hazard::OuterValues)),
        (
            format!("SELECT b.body FROM outbox_lanes AS l, LATERAL ({any_body}) AS b FOR UPDATE OF l"),
            Some(Hazard::OuterValues),
        ),
        (format!("SELECT ({recent_body}) FROM outbox_lanes AS l"), None),
    ] {
        assert_eq!(planner.hazards_of(&sql).await, BTreeSet::from_iter(expected), "{sql}");
    }
}

#[tokio::test]
async fn statements_inside_functions_are_judged_too() {
    let planner = Planner::connect().await;
    let before = planner.hazards_in_functions().await;
    let faulty = format!("{LOCK_LANES} SELECT ({BODY_OF_LANE} AND b.created_at >= since LIMIT 1) FROM l");
    let functions = format!(
        "CREATE FUNCTION in_sql(since timestamptz) RETURNS SETOF bytea LANGUAGE sql AS $$ {faulty} $$;
         CREATE FUNCTION in_a_branch(wanted boolean) RETURNS void LANGUAGE plpgsql STRICT AS $$
         DECLARE
             since timestamptz;
             found_row record;
         BEGIN
             -- It's never reached; the arguments are NULL.
             IF (CASE WHEN wanted THEN true END) THEN
                 FOR found_row IN {faulty} LOOP RETURN; END LOOP;
             END IF;
         END $$"
    );
    planner.client.batch_execute(&functions).await.unwrap();

    let after = planner.hazards_in_functions().await;
    let expected = ["in_a_branch", "in_sql"].map(|name| (name.to_owned(), Hazard::PrunedTwice));
    assert_eq!(Vec::from_iter(after.difference(&before).cloned()), expected);
}

/// A connection on which the server reports every plan that it makes.
struct Planner {
    client: Client,
    plans: Arc<Mutex<Vec<String>>>,
    _database: TestDatabase,
}

impl Planner {
    async fn connect() -> Self {
        let database = migrated_database().await;
        let (client, mut connection) = tokio_postgres::connect(database.url(), NoTls).await.unwrap();
        let plans = Arc::new(Mutex::new(Vec::new()));

        // A plan is stored before its statement returns, because the connection reads its messages in order.
        let reported = Arc::clone(&plans);
        tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
                if let AsyncMessage::Notice(notice) = message
                    && notice.message() == "plan:"
                {
                    reported.lock().unwrap().push(notice.detail().unwrap().to_owned());
                }
            }
        });
        client.batch_execute(PRINT_PLANS).await.unwrap();
        Self { client, plans, _database: database }
    }

    async fn hazards_of(&self, query: &str) -> BTreeSet<Hazard> {
        let nulls = vec!["NULL"; self.client.prepare(query).await.unwrap().params().len()].join(", ");
        let arguments = if nulls.is_empty() { nulls } else { format!("({nulls})") };
        let explain = format!("PREPARE planned AS {query}; EXPLAIN EXECUTE planned {arguments}; DEALLOCATE planned");

        let (plans, result) = self.plans_of(&explain).await;
        result.unwrap();
        assert!(!plans.is_empty(), "no plan was reported for {query}");
        plans.iter().flat_map(Plan::hazards).collect()
    }

    /// The hazards of every function in the schema, with its name.
    async fn hazards_in_functions(&self) -> BTreeSet<(String, Hazard)> {
        let mut found = BTreeSet::new();
        for probe in functions::probes(&self.client).await {
            // The statement may fail on its NULL variables, but only after it has been planned.
            let (plans, result) = self.plans_of(&probe.sql).await;
            let code = result.as_ref().err().and_then(tokio_postgres::Error::code);
            let has_run = result.is_ok() || code == Some(&SqlState::S_R_E_FUNCTION_EXECUTED_NO_RETURN_STATEMENT);
            assert!(has_run || plans.iter().any(Plan::has_recheck), "cannot plan {}: {result:?}", probe.sql);
            found.extend(plans.iter().flat_map(Plan::hazards).map(|hazard| (probe.function.clone(), hazard)));
        }
        found
    }

    /// Runs `sql` in a transaction that is rolled back.
    async fn plans_of(&self, sql: &str) -> (Vec<Plan>, Result<(), tokio_postgres::Error>) {
        self.plans.lock().unwrap().clear();
        let result = self.client.batch_execute(&format!("BEGIN; {sql}")).await;
        self.client.batch_execute("ROLLBACK").await.unwrap();
        (self.plans.lock().unwrap().iter().map(|text| Plan::parse(text)).collect(), result)
    }
}

fn is_query(command: &str) -> bool {
    ["WITH", "SELECT", "INSERT", "UPDATE", "DELETE", "MERGE"].iter().any(|word| command.trim().starts_with(word))
}

fn may_lock_rows(command: &str) -> bool {
    let command = command.to_uppercase();
    command.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| ["UPDATE", "DELETE", "SHARE"].contains(&word))
}
