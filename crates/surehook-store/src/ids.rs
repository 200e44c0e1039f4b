//! Finds ids by prefix. A prefix is a range of UUIDs, so each lookup uses the index on the id.

use surehook_outbox::store::operate::{IdKind, ids_between};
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
    statement!(
        FIND_ALERT_IDS = "
        SELECT DISTINCT alert_id FROM (SELECT alert_id FROM alerts UNION ALL SELECT page_id FROM alert_pages) AS a
         WHERE alert_id BETWEEN $1 AND $2 ORDER BY alert_id LIMIT $3"
    );
    statement!(
        FIND_TOKEN_IDS = "
        SELECT DISTINCT token_id FROM tokens WHERE token_id BETWEEN $1 AND $2 ORDER BY token_id LIMIT $3"
    );
    let in_outbox = |kind| ids_between(database, kind, prefix.first, prefix.last, limit);
    let statement = match kind {
        Kind::Alert => &FIND_ALERT_IDS,
        Kind::Token => &FIND_TOKEN_IDS,
        Kind::DeadLetter => return in_outbox(IdKind::DeadLetter).await,
        Kind::Delivery => return in_outbox(IdKind::Delivery).await,
        Kind::Event => return in_outbox(IdKind::Event).await,
        Kind::Job => return in_outbox(IdKind::Job).await,
    };
    let rows = database.session().await?.fetch_all(statement, &[&prefix.first, &prefix.last, &limit]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
