//! The lock that lets one process at a time apply a manifest.
//!
//! It is a row that expires unless it is renewed. An advisory lock would not work behind a transaction pooler, or would
//! keep a transaction open during requests to forges.

use std::time::Duration;

use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};
use uuid::Uuid;

/// How long the lock outlasts a holder that was killed.
pub const DURATION: Duration = Duration::from_secs(15);

/// Returns false if another holder has the lock. An expiry far ahead was written before the clock was set back.
pub async fn try_acquire(database: &Database, holder_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        ACQUIRE_LOCK = "
        INSERT INTO manifest_lock AS held (holder_id, expires_at)
        VALUES ($1, clock_timestamp() + make_interval(secs => $2))
            ON CONFLICT (is_only_row) DO UPDATE SET holder_id = excluded.holder_id, expires_at = excluded.expires_at
         WHERE held.expires_at NOT BETWEEN clock_timestamp() AND clock_timestamp() + interval '1 minute'"
    );
    Ok(database.session().await?.run(&ACQUIRE_LOCK, &[&holder_id, &DURATION.as_secs_f64()]).await? == 1)
}

/// Returns false if another holder has taken the lock since it was acquired.
pub async fn renew(database: &Database, holder_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        RENEW_LOCK = "
        UPDATE manifest_lock SET expires_at = clock_timestamp() + make_interval(secs => $2) WHERE holder_id = $1"
    );
    Ok(database.session().await?.run(&RENEW_LOCK, &[&holder_id, &DURATION.as_secs_f64()]).await? == 1)
}

/// Does nothing if another holder has the lock.
pub async fn release(database: &Database, holder_id: Uuid) -> Result<(), DatabaseError> {
    statement!(RELEASE_LOCK = "DELETE FROM manifest_lock WHERE holder_id = $1");
    database.session().await?.run(&RELEASE_LOCK, &[&holder_id]).await.map(drop)
}
