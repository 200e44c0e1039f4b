//! Classifies database errors. The product's `Cause` lists the codes.

use std::collections::VecDeque;
use std::error::Error;
use std::sync::Arc;

use deadpool_postgres::{HookError, PoolError, TimeoutType};
use parking_lot::Mutex;

use crate::error::{sources, system_code};
use crate::store::DatabaseError;

pub(super) const TOO_MANY_CONNECTIONS: &str = "too_many_connections";
const REMEMBERED_MAX: usize = 64;

/// The latest failures to connect, with their codes. The released [`DatabaseError`] has room only for their messages.
static REMEMBERED: Mutex<VecDeque<(String, &'static str)>> = Mutex::new(VecDeque::new());

/// Keeps the code of a failure to connect, for the error that has this message.
pub(super) fn remember(message: &str, code: Option<&'static str>) {
    let Some(code) = code else { return };
    let mut remembered = REMEMBERED.lock();
    remembered.retain(|(known, _)| known != message);
    remembered.push_front((message.to_owned(), code));
    remembered.truncate(REMEMBERED_MAX);
}

/// The code of an error, if it is one of the database or its driver.
pub(crate) fn database_code(error: &(dyn Error + 'static)) -> Option<&'static str> {
    let shared = || error.downcast_ref::<Arc<DatabaseError>>().map(Arc::as_ref);
    match error.downcast_ref::<DatabaseError>().or_else(shared) {
        Some(DatabaseError::Session(error)) => pool_code(error),
        Some(DatabaseError::Statement(error)) => driver_code(error),
        Some(_) => None,
        None => driver_code(error.downcast_ref()?),
    }
}

fn pool_code(error: &PoolError) -> Option<&'static str> {
    match error {
        PoolError::Backend(error) | PoolError::PostCreateHook(HookError::Backend(error)) => driver_code(error),
        PoolError::PostCreateHook(HookError::Message(message)) => {
            REMEMBERED.lock().iter().find(|(known, _)| known == message).map(|(_, code)| *code)
        }
        PoolError::Timeout(TimeoutType::Wait) => Some("pool_exhausted"),
        PoolError::Timeout(_) => Some("timeout"),
        PoolError::Closed | PoolError::NoRuntimeSpecified => None,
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
