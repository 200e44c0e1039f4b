//! Counts what all connections have read from each table and index.

use std::collections::BTreeMap;

use surehook_runtime::Database;
use surehook_test_app::{CONNECTIONS_MAX, TestApp};

/// A connection publishes its counters before it responds to this.
pub(super) const FLUSH: &str = "SELECT pg_stat_force_next_flush()";

/// The partitions of a table or index count together. Rows reveal the scan of a table whose pages were already there.
const COUNTERS: &str = "
    SELECT unit || ' of ' || coalesce(pg_partition_root(oid), oid::regclass), sum(count)::bigint
      FROM pg_class,
           LATERAL (VALUES ('pages', pg_stat_get_blocks_fetched(oid)),
                           ('rows', pg_stat_get_tuples_returned(oid))) AS counter (unit, count)
     WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'i') AND count > 0
     GROUP BY 1";

/// Counters with names such as `pages of outbox_lanes_ready`.
#[derive(Clone)]
pub(super) struct Reads(pub(super) BTreeMap<String, i64>);

/// What one step of a path has read.
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) reads: Reads,
    /// Whether this is a periodic pass over all waiting work, which may read in proportion to it.
    pub(super) visits_backlog: bool,
}

/// Attributes the reads of one pool to consecutive steps.
pub(super) struct Meter<'a> {
    test: &'a TestApp,
    pool: &'a Database,
    pool_size: usize,
    total: Reads,
    pub(super) steps: Vec<Step>,
}

impl Reads {
    pub(super) fn get(&self, counter: &str) -> i64 {
        self.0.get(counter).copied().unwrap_or(0)
    }

    fn minus(&self, other: &Self) -> Self {
        Self(self.0.iter().map(|(counter, count)| (counter.clone(), (count - other.get(counter)).max(0))).collect())
    }
}

impl<'a> Meter<'a> {
    pub(super) async fn start(test: &'a TestApp, pool: &'a Database, pool_size: usize) -> Self {
        let mut meter = Self { test, pool, pool_size, total: Reads(BTreeMap::new()), steps: Vec::new() };
        meter.take().await;
        meter
    }

    /// Runs SQL of the test between two steps, without counting it.
    pub(super) async fn arrange(&mut self, sql: &str) {
        self.test.execute(sql).await;
        self.take().await;
    }

    pub(super) async fn end_step(&mut self, name: &'static str) {
        let reads = self.take().await;
        self.steps.push(Step { name, reads, visits_backlog: false });
    }

    /// Ends a periodic pass that found no new event, and returns its reads.
    pub(super) async fn end_idle_pass(&mut self, name: &'static str) -> Reads {
        let reads = self.take().await;
        self.steps.push(Step { name, reads: reads.clone(), visits_backlog: true });
        reads
    }

    /// Ends a periodic pass. Its events are charged with what it has read beyond an idle pass.
    pub(super) async fn end_pass(&mut self, name: &'static str, idle: &Reads) {
        let reads = self.take().await;
        self.steps.push(Step { name, reads: reads.minus(idle), visits_backlog: false });
    }

    /// The reads since the last call.
    async fn take(&mut self) -> Reads {
        run_on_all(self.pool, self.pool_size, FLUSH).await;
        self.test.execute(FLUSH).await;
        let rows = self.test.sql.query(COUNTERS, &[]).await.unwrap();
        let total = Reads(rows.iter().map(|row| (row.get(0), row.get(1))).collect());
        let reads = total.minus(&self.total);
        self.total = total;
        reads
    }
}

/// What one action has cost.
#[derive(Debug)]
pub(super) struct Cost {
    /// Without those that only begin, configure or end a transaction.
    pub(super) statements: i64,
    pub(super) pages: i64,
    pub(super) rows: i64,
}

/// Runs an action on a pool of its own, whose connections count the runs of their prepared statements.
pub(super) async fn cost_of(test: &TestApp, action: impl AsyncFnOnce(Database)) -> Cost {
    const COUNT_RUNS: &str = "SELECT sum(generic_plans + custom_plans)::bigint - 1 FROM pg_prepared_statements";
    run_on_all(&test.database, CONNECTIONS_MAX, FLUSH).await;
    let pool = Database::connect(test.database_url(), "test", CONNECTIONS_MAX).unwrap();
    let mut meter = Meter::start(test, &pool, CONNECTIONS_MAX).await;
    Box::pin(action(pool.clone())).await;

    let reads = meter.take().await.0;
    let total = |unit: &str| reads.iter().filter(|(name, _)| name.starts_with(unit)).map(|(_, count)| count).sum();
    let mut cost = Cost { statements: 0, pages: total("pages"), rows: total("rows") };
    let mut sessions = Vec::new();
    for _ in 0..CONNECTIONS_MAX {
        let session = pool.session().await.unwrap();
        cost.statements += session.query_one(COUNT_RUNS, &[]).await.unwrap().get::<_, i64>(0);
        sessions.push(session);
    }
    assert!(cost.statements > 0, "nothing was counted");
    cost
}

/// Runs SQL on every connection of a pool.
pub(super) async fn run_on_all(pool: &Database, pool_size: usize, sql: &str) {
    let mut sessions = Vec::new();
    for _ in 0..pool_size {
        sessions.push(pool.session().await.unwrap());
    }
    // The pool is a stack. Its order is restored, so that the next step gets the connection that has cached its plans.
    while let Some(session) = sessions.pop() {
        session.batch_execute(sql).await.unwrap();
    }
}
