//! Compares JSON documents by their values.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};

/// Ignores whitespace, key order and the notation of numbers. Text that `jsonb` rejects equals only itself.
pub async fn is_equal(database: &Database, left: &str, right: &str) -> Result<bool, DatabaseError> {
    if left == right {
        return Ok(true);
    }
    statement!(COMPARE_JSON = "SELECT $1::text::jsonb = $2::text::jsonb");
    match database.session().await?.fetch_one(&COMPARE_JSON, &[&left, &right]).await {
        Err(error) if error.is_data_error() => Ok(false),
        row => Ok(row?.try_get(0)?),
    }
}
