//! Pages through expected builds. Each condition has an index, so a page does not read the builds between its rows.

use jiff::Timestamp;
use surehook_core::model::builds::ExpectationState;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Fragment, Plan, fragment, statement};
use uuid::Uuid;

use super::expected::{BUILD_COLUMNS, ExpectedBuild, from_row};
use super::rescues::IS_RESCUED;

/// Whether a row of `expected_builds` is or was missing.
pub(super) const WAS_MISSED: &str = "(was_missed OR state = 'missing')";
/// Whether it was missing, and has been built since.
pub(super) const IS_LATE: &str = "(was_missed AND state IN ('running', 'finished'))";
/// Whether `if-missing` has started it.
pub(super) const WAS_RESCUED: Fragment = fragment!("({IS_RESCUED} AND started_at IS NOT NULL)", IS_RESCUED);

/// Selects builds. All conditions that are set must match.
pub(crate) struct BuildSelection {
    /// The endpoints that have a deadline.
    pub(crate) endpoint_ids: Vec<Uuid>,
    /// One of them.
    pub(crate) only_endpoint_id: Option<Uuid>,
    pub(crate) repository_id: Option<Uuid>,
    /// A branch, a tag or a full ref name.
    pub(crate) ref_name: Option<String>,
    pub(crate) event_ids: Option<Vec<Uuid>>,
    pub(crate) subset: BuildSubset,
    pub(crate) since: Option<Timestamp>,
    /// The delivery time, event and endpoint of the previous page's last build.
    pub(crate) after: Option<(Timestamp, Uuid, Uuid)>,
}

/// A condition on the stored facts of a build.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BuildSubset {
    All,
    InState(ExpectationState),
    /// Its commit, or the one that decided it, has had a failure or an error.
    MayHaveFailed,
    /// It was dismissed, or another commit decided it.
    Unbuilt,
    /// It has had a status.
    Seen,
    Missed,
    Late,
    /// It was missed, and is not late.
    NeverBuilt,
    Rescued,
}

impl BuildSubset {
    /// One subset of each variant.
    const VARIANTS: [Self; 9] = [
        Self::All,
        Self::InState(ExpectationState::Expected),
        Self::MayHaveFailed,
        Self::Unbuilt,
        Self::Seen,
        Self::Missed,
        Self::Late,
        Self::NeverBuilt,
        Self::Rescued,
    ];

    /// The condition on a row of `expected_builds`.
    fn condition(self) -> String {
        match self {
            Self::All => "true".to_owned(),
            Self::InState(state) => format!("state = '{state}'"),
            Self::MayHaveFailed => "may_have_failed".to_owned(),
            Self::Unbuilt => "(state = 'dismissed' OR decided_by <> commit_sha)".to_owned(),
            Self::Seen => "started_at IS NOT NULL".to_owned(),
            Self::Missed => WAS_MISSED.to_owned(),
            Self::Late => IS_LATE.to_owned(),
            Self::NeverBuilt => format!("{WAS_MISSED} AND NOT {IS_LATE}"),
            Self::Rescued => WAS_RESCUED.to_string(),
        }
    }
}

/// Lists builds, most recently delivered first.
pub(crate) async fn page(
    database: &Database,
    selection: &BuildSelection,
    limit: i64,
) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    let BuildSelection { endpoint_ids, only_endpoint_id, repository_id, ref_name, event_ids, subset, since, after } =
        selection;
    statement! {
        fn list_builds(subset: BuildSubset) = include_str!("list.sql"),
            BUILD_COLUMNS,
            IS_IN_SUBSET = subset.condition();
        shapes = BuildSubset::VARIANTS.map(list_builds);
    }
    let statement = list_builds(*subset);
    let at = after.map(|key| key.0);
    let event_id = after.map(|key| key.1);
    let endpoint_id = after.map(|key| key.2);
    // A short name can stand for several refs, and the index has the builds of each in order.
    let full_names = match ref_name {
        Some(name) => ["", "refs/", "refs/heads/", "refs/tags/"].map(|prefix| Some(format!("{prefix}{name}"))).to_vec(),
        None => vec![None],
    };
    let mut builds = Vec::new();
    for name in &full_names {
        let name = name.as_deref().map(str::as_bytes);
        let params: Params<'_> = &[
            endpoint_ids,
            since,
            &at,
            &event_id,
            &endpoint_id,
            &limit,
            only_endpoint_id,
            repository_id,
            &name,
            event_ids,
        ];
        for row in fetch_planned(Plan::Custom, database, &statement, params).await? {
            builds.push(from_row(&row)?);
        }
    }
    builds.sort_by_key(|build| std::cmp::Reverse((build.delivered_at, build.push.event_id, build.endpoint_id)));
    builds.truncate(usize::try_from(limit).unwrap_or_default());
    Ok(builds)
}

/// The event and endpoint of each build of these events that is or was missing.
pub(crate) async fn missed(database: &Database, event_ids: &[Uuid]) -> Result<Vec<(Uuid, Uuid)>, DatabaseError> {
    statement!(
        LIST_MISSED = "SELECT event_id, endpoint_id FROM expected_builds WHERE event_id = ANY ($1) AND {WAS_MISSED}",
        WAS_MISSED
    );
    let rows = fetch_planned(Plan::Indexed, database, &LIST_MISSED, &[&event_ids]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
