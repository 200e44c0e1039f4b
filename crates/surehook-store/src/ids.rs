//! Finds ids by prefix. A prefix is a range of UUIDs, so each lookup uses the index on the id.

use surehook_outbox::store::operate::{IdKind, ids_between};
use surehook_outbox::store::{Database, DatabaseError};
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
    let in_outbox = |kind| ids_between(database, kind, prefix.first, prefix.last, limit);
    let (table, id) = match kind {
        Kind::Alert => ("(SELECT alert_id FROM alerts UNION ALL SELECT page_id FROM alert_pages) AS a", "alert_id"),
        Kind::Token => ("tokens", "token_id"),
        Kind::DeadLetter => return in_outbox(IdKind::DeadLetter).await,
        Kind::Delivery => return in_outbox(IdKind::Delivery).await,
        Kind::Event => return in_outbox(IdKind::Event).await,
        Kind::Job => return in_outbox(IdKind::Job).await,
    };
    let sql = format!("SELECT DISTINCT {id} FROM {table} WHERE {id} BETWEEN $1 AND $2 ORDER BY {id} LIMIT $3");
    let rows = database.session().await?.query(&sql, &[&prefix.first, &prefix.last, &limit]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
