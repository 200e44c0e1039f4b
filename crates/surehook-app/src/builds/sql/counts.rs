//! Counts builds by what became of them, over time and by repository. Each figure has a list in `list`.

use std::collections::HashMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, read_row, statement};
use surehook_store::endpoints::build_policies;
use tokio_postgres::Row;
use utoipa::ToSchema;
use uuid::Uuid;

use super::list::{IS_LATE, WAS_MISSED, WAS_RESCUED};

const DAY_NS: i128 = 86_400 * 1_000_000_000;

/// Pushes and pull requests, by what became of their builds.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BuildCounts {
    /// Those that got a status.
    pub seen: i64,
    /// Those of `seen` whose webhook was sent by `if-missing`.
    pub rescued: i64,
    /// Those that became missing, even if they were built or dismissed later. The sum of `late` and `never_built`.
    pub missed: i64,
    /// Those of `seen` that were neither missed nor rescued.
    pub on_time: i64,
    /// Those of `missed` that were built afterwards, or whose ref has had a later push that was.
    pub late: i64,
    /// Those of `missed` that are still missing, or were dismissed. This includes builds that started and never ended.
    pub never_built: i64,
}

/// The builds that one endpoint has expected of one repository.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RepositoryBuilds {
    pub repository_id: Uuid,
    pub repository: String,
    /// It was deleted or detached, so another repository may have its name.
    pub is_deleted: bool,
    pub endpoint_id: Uuid,
    /// Its name. Null if it was removed or no longer expects builds. The list of builds then omits these.
    pub endpoint: Option<String>,
    #[serde(flatten)]
    pub counts: BuildCounts,
}

/// The same builds, counted in three ways.
pub(crate) struct BuildFigures {
    pub(crate) total: BuildCounts,
    pub(crate) by_period: Vec<BuildCounts>,
    /// Those with the most builds that were never built come first, then late ones, then rescued ones.
    pub(crate) by_repository: Vec<RepositoryBuilds>,
}

impl BuildCounts {
    /// Whether any build was missed or had to be rescued.
    pub fn has_losses(&self) -> bool {
        self.missed + self.rescued > 0
    }

    fn plus(self, other: &Self) -> Self {
        Self {
            seen: self.seen + other.seen,
            rescued: self.rescued + other.rescued,
            missed: self.missed + other.missed,
            on_time: self.on_time + other.on_time,
            late: self.late + other.late,
            never_built: self.never_built + other.never_built,
        }
    }
}

impl std::fmt::Display for BuildCounts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { seen, late, never_built, rescued, .. } = self;
        write!(formatter, "{seen} seen, {late} late, {never_built} never built, {rescued} rescued")
    }
}

/// Counts the builds whose webhooks were delivered or withheld in consecutive periods, of which the last has no end.
/// Periods that begin at midnight in UTC are much cheaper to count than others.
pub(crate) async fn read(
    database: &Database,
    period_starts: &[Timestamp],
    endpoint_id: Option<Uuid>,
    repositories_max: u32,
) -> Result<BuildFigures, DatabaseError> {
    statement!(COUNT_BUILDS = include_str!("counts.sql"), WAS_MISSED, IS_LATE, WAS_RESCUED);
    let first_whole_day = period_starts.iter().rev().take_while(|start| start.as_nanosecond() % DAY_NS == 0).last();
    let params: Params<'_> = &[&period_starts, &first_whole_day, &endpoint_id, &i64::from(repositories_max)];
    let rows = fetch_planned(Plan::Custom, database, &COUNT_BUILDS, params).await?;
    let endpoint_ids = Vec::from_iter(rows.iter().filter_map(|row| row.get::<_, Option<Uuid>>("endpoint_id")));
    let policies = build_policies::in_force_among(database, &endpoint_ids).await?;
    let names: HashMap<Uuid, String> =
        policies.into_iter().map(|policy| (policy.endpoint_id, policy.endpoint_name)).collect();

    let mut by_period = vec![BuildCounts::default(); period_starts.len()];
    let mut by_repository = Vec::new();
    for row in &rows {
        let counts = read_counts(row)?;
        match row.try_get::<_, Option<i32>>("period")? {
            Some(number) => by_period[number.unsigned_abs() as usize - 1] = counts,
            None => {
                let endpoint_id: Uuid = row.try_get("endpoint_id")?;
                let endpoint = names.get(&endpoint_id).cloned();
                by_repository.push(read_row!(row => RepositoryBuilds {
                    repository_id, repository, is_deleted; endpoint_id, endpoint, counts
                }));
            }
        }
    }

    let total = by_period.iter().fold(BuildCounts::default(), BuildCounts::plus);
    Ok(BuildFigures { total, by_period, by_repository })
}

/// When the oldest finished build that is stored was delivered. Other builds can outlast the retention period.
pub(crate) async fn oldest_finished_at(
    database: &Database,
    endpoint_id: Option<Uuid>,
) -> Result<Option<Timestamp>, DatabaseError> {
    // The condition on `after_sha` is always true, and makes the index `expected_builds_listed_by_endpoint` usable.
    statement!(
        FIND_OLDEST_FINISHED = "
        SELECT delivered_at FROM expected_builds
         WHERE after_sha <> '' AND (state = 'finished') IS TRUE AND ($1::uuid IS NULL OR endpoint_id = $1)
         ORDER BY delivered_at LIMIT 1"
    );
    let rows = fetch_planned(Plan::Custom, database, &FIND_OLDEST_FINISHED, &[&endpoint_id]).await?;
    Ok(rows.first().map(|row| row.try_get(0)).transpose()?)
}

fn read_counts(row: &Row) -> Result<BuildCounts, DatabaseError> {
    Ok(read_row!(row => BuildCounts { seen, rescued, missed, on_time, late, never_built }))
}
