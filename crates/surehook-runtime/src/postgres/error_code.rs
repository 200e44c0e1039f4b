//! Classifies database errors. The product's `Cause` lists the codes.

use std::error::Error;
use std::sync::Arc;

use super::error::{DatabaseError, SessionError};
use crate::error::{sources, system_code};

pub(super) const TOO_MANY_CONNECTIONS: &str = "too_many_connections";

/// The code of an error, if it is one of the database or its driver.
pub fn database_code(error: &(dyn Error + 'static)) -> Option<&'static str> {
    let shared = || error.downcast_ref::<Arc<DatabaseError>>().map(Arc::as_ref);
    match error.downcast_ref::<DatabaseError>().or_else(shared) {
        Some(DatabaseError::Session(error)) => session_code(error),
        Some(DatabaseError::Statement(error)) => driver_code(error),
        Some(_) => None,
        None => driver_code(error.downcast_ref()?),
    }
}

fn session_code(error: &SessionError) -> Option<&'static str> {
    match error {
        SessionError::Rejected(error) => driver_code(error),
        SessionError::Unreachable { code, .. } => *code,
        SessionError::PoolExhausted => Some("pool_exhausted"),
        SessionError::Timeout => Some("timeout"),
        SessionError::Closed => None,
    }
}

fn driver_code(error: &tokio_postgres::Error) -> Option<&'static str> {
    let Some(state) = error.code() else {
        return if error.is_closed() { Some("connection_lost") } else { sources(error).find_map(system_code) };
    };
    Some(match state.code() {
        "28P01" => "database_password",
        "28000" => "database_login",
        "3D000" => "database_missing",
        "57P01" | "57P02" | "57P03" => "database_restarting",
        "53300" => TOO_MANY_CONNECTIONS,
        "53100" => "no_space",
        "53200" => "no_memory",
        "25006" => "read_only",
        "42501" => "permission_denied",
        "55P03" | "40P01" => "locked",
        "57014" => "timeout",
        "58030" => "input_output",
        "XX001" | "XX002" => "corrupt",
        _ => return None,
    })
}
