//! Finds pushes by commit, ref and sequence number, through the indexes behind the view `surehook_push_events`.

use std::ops::RangeInclusive;

use jiff::Timestamp;
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_core::model::repositories::cursor::HighWater;
use surehook_outbox::store::operate::history::{EventKey, EventSelection, IN_RANGE, LIST_ORDER};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{
    Database, DatabaseError, Fragment, Plan, RunStatement as _, Statement, fragment, read_row, statement,
};
use uuid::Uuid;

/// With more repositories than this, it is cheaper to filter all pushes to a ref than to read each repository's.
pub(crate) const REPOSITORIES_PROBED_MAX: usize = 32;

/// The full ref names that the name `$7` can stand for, in the form that `surehook_push_field` returns.
const REF_NAMES: &str = "SELECT DISTINCT left(prefix || convert_from($7::bytea, getdatabaseencoding()), 500) AS name
                           FROM unnest(ARRAY['', 'refs/', 'refs/heads/', 'refs/tags/']) AS prefix";

/// Whether the push `e` is to the ref `$7`, if that is set.
const IS_TO_REF: Fragment = fragment!("($7::bytea IS NULL OR e.ref IN ({REF_NAMES}))", REF_NAMES);

/// The pushes `e` that meet every condition of a search except the ref. The file lists the parameters.
const CANDIDATES: Fragment = fragment!(include_str!("sql/search_candidates.sql"), IN_RANGE);

/// Conditions on a push's payload. All that are set must match.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushFilter {
    /// At least 7 lowercase digits of a commit id.
    pub commit: Option<String>,
    /// A branch, a tag or a full ref name.
    pub ref_name: Option<String>,
    /// Needs a selection with aggregates.
    pub sequences: Option<RangeInclusive<i64>>,
}

/// A push with its payload.
pub struct NumberedPush {
    pub sequence: i64,
    pub event_id: Uuid,
    pub created_at: Timestamp,
    /// `None` beyond the size limit.
    pub payload: Option<Vec<u8>>,
}

/// Lists the keys of matching pushes. The filter must have a condition.
pub async fn keys(
    database: &Database,
    filter: &PushFilter,
    selection: &EventSelection,
) -> Result<Vec<EventKey>, DatabaseError> {
    let (plan, statement) = choose_search(filter, selection);
    let (at, event_id) = selection.after.unzip();
    let (first, last) = filter.sequences.as_ref().map(|range| (padded(*range.start()), padded(*range.end()))).unzip();
    let EventSelection { limit, since, aggregate_ids, .. } = selection;
    let ref_name = filter.ref_name.as_deref().map(str::as_bytes);
    let params: Params<'_> = &[limit, &at, &event_id, since, aggregate_ids, &filter.commit, &ref_name, &first, &last];
    let rows = fetch_planned(plan, database, statement, params).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Chooses the statement that reads the index of the narrowest condition.
fn choose_search(filter: &PushFilter, selection: &EventSelection) -> (Plan, &'static Statement) {
    // Reads `outbox_events_by_commit`, which has 7 digits of each commit. `OFFSET 0` keeps the outer order and limit
    // out of the choice of the index.
    statement!(
        SEARCH_BY_COMMIT = "
        SELECT e.created_at, e.event_id
          FROM ({CANDIDATES} AND e.short_commits @> ARRAY[left($6, 7)] AND {IS_TO_REF} OFFSET 0) AS e
         ORDER BY {LIST_ORDER} LIMIT $1",
        LIST_ORDER,
        CANDIDATES,
        IS_TO_REF
    );
    // Reads `outbox_events_by_sequence`. `OFFSET 0` keeps that one lookup for each repository.
    statement!(
        SEARCH_BY_SEQUENCE = "
        SELECT e.created_at, e.event_id
          FROM unnest($5::text[]) AS id,
               LATERAL ({CANDIDATES} AND e.event_type = '{EVENT_TYPE}' AND e.aggregate_id = id
                           AND e.padded_sequence BETWEEN $8 AND $9 AND {IS_TO_REF} OFFSET 0) AS e
         ORDER BY {LIST_ORDER} LIMIT $1",
        LIST_ORDER,
        CANDIDATES,
        EVENT_TYPE,
        IS_TO_REF
    );
    // Reads a page of `outbox_events_by_repository_ref` for each repository and full name. The index does not order
    // events of the same time, so `WITH TIES` leaves all of them to the final sort.
    statement!(
        SEARCH_BY_REPOSITORY_REF = "
        SELECT e.created_at, e.event_id
          FROM ({REF_NAMES}) AS r, unnest($5::text[]) AS id,
               LATERAL ({CANDIDATES} AND e.event_type = '{EVENT_TYPE}' AND e.repository_ref = id || ' ' || r.name
                         ORDER BY e.created_at DESC FETCH FIRST ($1::bigint) ROWS WITH TIES) AS e
         ORDER BY {LIST_ORDER} LIMIT $1",
        LIST_ORDER,
        REF_NAMES,
        CANDIDATES,
        EVENT_TYPE
    );
    // Reads a page of `outbox_events_by_ref` for each full name, in the same way.
    statement!(
        SEARCH_BY_REF = "
        SELECT e.created_at, e.event_id
          FROM ({REF_NAMES}) AS r,
               LATERAL ({CANDIDATES} AND e.event_type = '{EVENT_TYPE}' AND e.ref = r.name
                         ORDER BY e.created_at DESC FETCH FIRST ($1::bigint) ROWS WITH TIES) AS e
         ORDER BY {LIST_ORDER} LIMIT $1",
        LIST_ORDER,
        REF_NAMES,
        CANDIDATES,
        EVENT_TYPE
    );
    match &selection.aggregate_ids {
        _ if filter.commit.is_some() => (Plan::Custom, &SEARCH_BY_COMMIT),
        _ if filter.sequences.is_some() => (Plan::Indexed, &SEARCH_BY_SEQUENCE),
        Some(ids) if ids.len() <= REPOSITORIES_PROBED_MAX => (Plan::Indexed, &SEARCH_BY_REPOSITORY_REF),
        _ => (Plan::Indexed, &SEARCH_BY_REF),
    }
}

/// Whether a ref has had this commit since before surehook knew its repository. `commit` can be a prefix.
pub async fn is_initial_head(
    database: &Database,
    commit: &str,
    repository_ids: Option<&[Uuid]>,
    ref_name: Option<&str>,
) -> Result<bool, DatabaseError> {
    statement!(
        FIND_INITIAL_HEAD = "
        SELECT FROM repository_refs
         WHERE seq = 0 AND hold IS NULL AND starts_with(encode(value, 'hex'), $1) AND encode(value, 'hex') ~ '[^0]'
           AND ($2::uuid[] IS NULL OR repository_id = ANY ($2))
           AND ($3::bytea IS NULL OR ref IN ($3, 'refs/' || $3, 'refs/heads/' || $3, 'refs/tags/' || $3))
         LIMIT 1"
    );
    let rows = fetch_planned(
        Plan::Custom,
        database,
        &FIND_INITIAL_HEAD,
        &[&commit, &repository_ids, &ref_name.map(str::as_bytes)],
    )
    .await?;
    Ok(!rows.is_empty())
}

/// The number and epoch of a repository's newest push.
pub async fn high_water(database: &Database, repository_id: Uuid) -> Result<HighWater, DatabaseError> {
    statement!(READ_HIGH_WATER = "SELECT last_sequence, sequence_epoch FROM repositories WHERE repository_id = $1");
    let row = database.session().await?.fetch_one(&READ_HIGH_WATER, &[&repository_id]).await?;
    Ok(HighWater { sequence: row.try_get(0)?, epoch: row.try_get(1)? })
}

/// Reads up to `limit` pushes in order. Payloads are included until their total size reaches `bytes_max`.
pub async fn in_sequence(
    database: &Database,
    repository_id: Uuid,
    sequences: RangeInclusive<i64>,
    limit: i64,
    bytes_max: i64,
) -> Result<Vec<NumberedPush>, DatabaseError> {
    statement!(
        LIST_IN_SEQUENCE = "
        SELECT padded_sequence::bigint AS sequence, event_id, created_at,
               CASE WHEN sum(octet_length(payload)) OVER (ORDER BY padded_sequence) - octet_length(payload) < $5
                    THEN payload END AS payload
          FROM (SELECT DISTINCT ON (padded_sequence) padded_sequence, event_id, created_at, payload
                  FROM surehook_push_events
                 WHERE event_type = '{EVENT_TYPE}' AND aggregate_id = $1 AND padded_sequence BETWEEN $2 AND $3
                   AND padded_sequence !~ '[^0-9]'
                 ORDER BY padded_sequence LIMIT $4) AS p
         ORDER BY 1",
        EVENT_TYPE
    );
    let first = padded(*sequences.start());
    let last = padded(*sequences.end());
    let params: Params<'_> = &[&repository_id.to_string(), &first, &last, &limit, &bytes_max];
    let rows = fetch_planned(Plan::Indexed, database, &LIST_IN_SEQUENCE, params).await?;
    rows.iter().map(|row| Ok(read_row!(row => NumberedPush { sequence, event_id, created_at, payload }))).collect()
}

/// Sequence numbers are indexed as text, because casting a malformed payload's value would fail its insert.
fn padded(sequence: i64) -> String {
    format!("{:019}", sequence.max(0))
}
