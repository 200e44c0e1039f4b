//! The `commit_statuses` table, and the lookups that its API needs.

use std::str::FromStr;

use jiff::Timestamp;
use surehook_core::model::builds::status::{CommitStatus, StatusState};
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_outbox::store::operate::history::EventSelection;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, Sql, read_row, statement};
use surehook_store::access::tokens::GRANT_COVERS_REPOSITORY;
use surehook_store::pushes::search::{self, PushFilter};
use surehook_store::repositories::identity::{self, DEFAULT_PUBLIC_URL, RepositoryIdentity, SELECT_IDENTITY};
use tokio_postgres::Row;
use uuid::Uuid;

/// As at GitHub.
pub(crate) const PER_CONTEXT_MAX: i64 = 1_000;
pub(crate) const CONTEXTS_MAX: i64 = 1_000;

/// A repository whose statuses a token can read.
#[derive(Clone, Debug)]
pub struct StatusRepository {
    pub repository_id: Uuid,
    pub identity: RepositoryIdentity,
    pub can_report: bool,
    /// Whether the token can read its contents.
    pub can_read: bool,
    /// The base URL of the server that has it.
    pub server_url: String,
}

/// A validated status.
pub struct NewStatus<'a> {
    pub sha: &'a str,
    pub state: StatusState,
    pub context: &'a str,
    pub description: Option<&'a str>,
    pub target_url: Option<&'a str>,
    pub creator: &'a str,
}

/// The repositories that the token has any grant for and whose last segment is `name`, in any case.
pub(crate) async fn repositories_named(
    database: &Database,
    token_id: Uuid,
    name: &str,
) -> Result<Vec<StatusRepository>, DatabaseError> {
    statement!(
        LIST_NAMED_REPOSITORIES = include_str!("statuses_repositories_named.sql"),
        GRANT_COVERS_REPOSITORY,
        SELECT_IDENTITY,
        REPOSITORY_ID = "c.repository_id"
    );
    let session = database.session().await?;
    let rows = session
        .fetch_all(&LIST_NAMED_REPOSITORIES, &[&token_id, &DEFAULT_PUBLIC_URL, &name.to_ascii_lowercase()])
        .await?;
    let read = |row: &Row| -> Result<StatusRepository, DatabaseError> {
        let identity = identity::from_row(row)?;
        Ok(read_row!(row => StatusRepository { repository_id, can_report, can_read, server_url; identity }))
    };
    rows.iter().map(read).collect()
}

/// Stores a status. Returns `None` if the commit has reached `PER_CONTEXT_MAX` or `CONTEXTS_MAX`.
pub async fn insert(
    database: &Database,
    repository_id: Uuid,
    status: &NewStatus<'_>,
) -> Result<Option<CommitStatus>, DatabaseError> {
    statement!(
        INSERT_STATUS = "
        INSERT INTO commit_statuses (repository_id, sha, state, context, description, target_url, creator)
        SELECT $1::uuid, $2::text, $3::text, $4::text, $5::text, $6::text, $7::text
          FROM (SELECT count(*) FILTER (WHERE lower(context) = lower($4)) AS same,
                       count(DISTINCT lower(context)) AS contexts
                  FROM commit_statuses WHERE repository_id = $1 AND sha = $2) AS stored
         WHERE same < $8 AND (same > 0 OR contexts < $9)
        RETURNING {STATUS_COLUMNS}",
        STATUS_COLUMNS
    );
    let NewStatus { sha, state, context, description, target_url, creator } = status;
    let state: &str = (*state).into();
    let params: Params<'_> =
        &[&repository_id, sha, &state, context, description, target_url, creator, &PER_CONTEXT_MAX, &CONTEXTS_MAX];
    let row = database.session().await?.fetch_optional(&INSERT_STATUS, params).await?;
    row.as_ref().map(from_row).transpose()
}

/// A page of a commit's statuses, newest first.
pub(crate) async fn page(
    database: &Database,
    repository_id: Uuid,
    sha: &str,
    (offset, limit): (i64, i64),
) -> Result<Vec<CommitStatus>, DatabaseError> {
    statement!(
        PAGE_STATUSES = "
        SELECT {STATUS_COLUMNS}
          FROM commit_statuses
         WHERE repository_id = $1 AND sha = $2
         ORDER BY status_id DESC
        OFFSET $3 LIMIT $4",
        STATUS_COLUMNS
    );
    let rows = database.session().await?.fetch_all(&PAGE_STATUSES, &[&repository_id, &sha, &offset, &limit]).await?;
    rows.iter().map(from_row).collect()
}

/// The newest status of each of a commit's contexts, by context.
pub(crate) async fn latest(
    database: &Database,
    repository_id: Uuid,
    sha: &str,
) -> Result<Vec<CommitStatus>, DatabaseError> {
    statement!(
        LIST_LATEST_STATUSES = "
        SELECT DISTINCT ON (lower(context))
               {STATUS_COLUMNS}
          FROM commit_statuses
         WHERE repository_id = $1 AND sha = $2
         ORDER BY lower(context), status_id DESC",
        STATUS_COLUMNS
    );
    let rows = database.session().await?.fetch_all(&LIST_LATEST_STATUSES, &[&repository_id, &sha]).await?;
    rows.iter().map(from_row).collect()
}

/// The commit that a branch or tag names, or else the only commit with statuses whose id begins with `name`.
pub(crate) async fn resolve_commit(
    database: &Database,
    repository_id: Uuid,
    name: &str,
) -> Result<Option<String>, DatabaseError> {
    statement!(RESOLVE_REF = include_str!("statuses_resolve_ref.sql"), EVENT_TYPE);
    let names = ["", "refs/", "refs/heads/", "refs/tags/"].map(|prefix| format!("{prefix}{name}")).to_vec();
    if let Some(row) = fetch_planned(Plan::Indexed, database, &RESOLVE_REF, &[&repository_id, &names]).await?.first() {
        return Ok(row.try_get(0)?);
    }
    // `g` follows every hexadecimal digit, so the prefix is a range of the index `commit_statuses_by_commit`.
    statement!(
        RESOLVE_PREFIX = "
        SELECT min(sha) FROM commit_statuses
         WHERE repository_id = $1 AND $2::text ~ '^[0-9a-f]{7,}$' AND sha BETWEEN $2 AND $2 || 'g'
        HAVING min(sha) = max(sha)"
    );
    database.session().await?.fetch_optional_value(&RESOLVE_PREFIX, &[&repository_id, &name]).await
}

/// Whether a commit can exist although the repository on disk lacks it: it has a status, or the repository belongs to a
/// forge connection, whose mirror lacks the commits of pull requests from forks.
pub(crate) async fn may_exist_elsewhere(
    database: &Database,
    repository_id: Uuid,
    sha: &str,
) -> Result<bool, DatabaseError> {
    statement!(
        CHECK_COMMIT_ELSEWHERE = "
        SELECT EXISTS (SELECT FROM commit_statuses WHERE repository_id = $1 AND sha = $2)
            OR EXISTS (SELECT FROM remotes WHERE repository_id = $1 AND connection_id IS NOT NULL)"
    );
    database.session().await?.fetch_value(&CHECK_COMMIT_ELSEWHERE, &[&repository_id, &sha]).await
}

/// The columns of `commit_statuses` that [`from_row`] needs. `facts::REPORT_COLUMNS` must include them.
const STATUS_COLUMNS: &str = "status_id, sha, state, context, description, target_url, creator, created_at";

pub(crate) fn from_row(row: &Row) -> Result<CommitStatus, DatabaseError> {
    let state = read_state(row)?;
    Ok(read_row!(row => CommitStatus { status_id, sha, context, description, target_url, creator, created_at; state }))
}

/// Parses the column `state`.
pub(crate) fn read_state<T: FromStr>(row: &Row) -> Result<T, DatabaseError> {
    let state: &str = row.try_get("state")?;
    state.parse().map_err(|_| DatabaseError::Unsuitable(format!("the state {state:?} is unknown")))
}

/// `None` if it has expired.
pub(crate) async fn find(client: &impl Sql, status_id: i64) -> Result<Option<CommitStatus>, DatabaseError> {
    statement!(FIND_STATUS = "SELECT {STATUS_COLUMNS} FROM commit_statuses WHERE status_id = $1", STATUS_COLUMNS);
    client.fetch_optional(&FIND_STATUS, &[&status_id]).await?.as_ref().map(from_row).transpose()
}

/// Whether any status of a repository was ever stored.
pub(crate) async fn has_had_any(database: &Database, repository_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        CHECK_ANY_STATUS = "
        SELECT WHERE EXISTS (SELECT FROM commit_statuses WHERE repository_id = $1)
                  OR EXISTS (SELECT FROM expired_status_repositories WHERE repository_id = $1)"
    );
    Ok(!fetch_planned(Plan::Indexed, database, &CHECK_ANY_STATUS, &[&repository_id]).await?.is_empty())
}

/// Such a status is kept only while it is among this many newest ones of its repository.
const NEWEST_MAX: i64 = 10_000;
/// Each new status moves one beyond the limit. More are examined, because statuses can arrive concurrently.
const EXAMINED: i64 = 16;

/// Limits the statuses of commits that no push has delivered. A CI server may build a merge of its own, so they are
/// accepted, but a token could otherwise fill the disk by inventing commit ids.
///
/// Old ones are deleted rather than new ones rejected, so that a flood cannot keep a real status out.
///
/// Makes room for one more status of a repository. May be repeated.
pub(crate) async fn make_room(database: &Database, repository_id: Uuid) -> Result<(), DatabaseError> {
    // With `BETWEEN`, only `commit_statuses_by_repository` has this order. With `=`, the planner could read the
    // statuses of all repositories by time.
    statement!(
        LIST_COMMITS_BEYOND_LIMIT = "
        SELECT sha, max(created_at) AS newest_at
          FROM (SELECT sha, created_at FROM commit_statuses
                 WHERE repository_id BETWEEN $1 AND $1
                   AND created_at <= (SELECT created_at FROM commit_statuses WHERE repository_id BETWEEN $1 AND $1
                                       ORDER BY repository_id DESC, created_at DESC OFFSET $2::bigint - 1 LIMIT 1)
                 ORDER BY repository_id DESC, created_at DESC LIMIT $3::bigint) AS s
         GROUP BY sha"
    );
    let pushes = EventSelection::new(Some(vec![repository_id.to_string()]), 1);
    for row in
        fetch_planned(Plan::Indexed, database, &LIST_COMMITS_BEYOND_LIMIT, &[&repository_id, &NEWEST_MAX, &EXAMINED])
            .await?
    {
        let sha: String = row.try_get("sha")?;
        let newest_at: Timestamp = row.try_get("newest_at")?;
        let filter = PushFilter { commit: Some(sha.clone()), ..PushFilter::default() };
        if search::keys(database, &filter, &pushes).await?.is_empty() {
            // `IS TRUE` rules out a scan by time.
            statement!(
                DELETE_STATUSES = "
                DELETE FROM commit_statuses WHERE repository_id = $1 AND sha = $2 AND (created_at <= $3) IS TRUE"
            );
            database.session().await?.run(&DELETE_STATUSES, &[&repository_id, &sha, &newest_at]).await?;
        }
    }
    Ok(())
}
