//! Finds ids by prefix. A prefix is a range of UUIDs, so each lookup uses the index on the id.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};
use uuid::Uuid;

/// The shortest accepted prefix, as in Git.
pub const DIGITS_MIN: usize = 4;

/// The leading hexadecimal digits of a UUID.
#[derive(Clone, Copy, Debug)]
pub struct Prefix {
    pub first: Uuid,
    pub last: Uuid,
}

impl Prefix {
    /// Ignores case, hyphens, outer whitespace and a trailing ellipsis.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.trim().trim_end_matches(['…', '.']).replace('-', "");
        if digits.len() < DIGITS_MIN {
            return None;
        }
        Some(Self { first: format!("{digits:0<32}").parse().ok()?, last: format!("{digits:f<32}").parse().ok()? })
    }
}

/// The kinds of record that commands address by id.
#[derive(Clone, Copy, Debug, serde::Deserialize, strum::Display, utoipa::ToSchema)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Kind {
    Alert,
    DeadLetter,
    Delivery,
    Event,
    Job,
    Token,
}

/// Returns up to `limit` distinct ids that begin with `prefix`, in order.
pub async fn find(database: &Database, kind: Kind, prefix: Prefix, limit: i64) -> Result<Vec<Uuid>, DatabaseError> {
    const IDS: &str = "SELECT DISTINCT {ID} FROM {TABLE} WHERE {ID} BETWEEN $1 AND $2 ORDER BY {ID} LIMIT $3";
    const ALERTS_AND_PAGES: &str = "(SELECT alert_id FROM alerts UNION ALL SELECT page_id FROM alert_pages) AS a";
    const JOBS: &str = "(SELECT job_id FROM outbox_jobs UNION ALL SELECT job_id FROM outbox_purges) AS j";
    statement!(FIND_ALERT_IDS = IDS, TABLE = ALERTS_AND_PAGES, ID = "alert_id");
    statement!(FIND_DEAD_LETTER_IDS = IDS, TABLE = "outbox_dlq", ID = "delivery_id");
    statement!(FIND_DELIVERY_IDS = IDS, TABLE = "outbox_deliveries", ID = "delivery_id");
    statement!(FIND_EVENT_IDS = IDS, TABLE = "outbox_events", ID = "event_id");
    statement!(FIND_JOB_IDS = IDS, TABLE = JOBS, ID = "job_id");
    statement!(FIND_TOKEN_IDS = IDS, TABLE = "tokens", ID = "token_id");

    let statement = match kind {
        Kind::Alert => &FIND_ALERT_IDS,
        Kind::DeadLetter => &FIND_DEAD_LETTER_IDS,
        Kind::Delivery => &FIND_DELIVERY_IDS,
        Kind::Event => &FIND_EVENT_IDS,
        Kind::Job => &FIND_JOB_IDS,
        Kind::Token => &FIND_TOKEN_IDS,
    };
    database.session().await?.fetch_column(statement, &[&prefix.first, &prefix.last, &limit]).await
}
