//! The paths of release 0.1.0 for items that have moved. New code uses the current paths.
//!
//! Each `in_*` module is re-exported by the module that it names.

pub use crate::alerting::watchdog;
pub use crate::git::owner;
pub use crate::repository::{
    backup, hook_socket as doorbell, hosted as hosting, imported as importing, maintenance as upkeep,
};
pub use crate::{postgres as embedded, receiver as receive, server as serve};

pub(crate) mod in_git {
    pub use crate::web::git as http;
}

pub(crate) mod in_store_announce {
    pub use crate::capture::accept::{Accepted, Step, accept_push};
}

pub(crate) mod in_store {
    pub use crate::alerting::monitor as watch;
    pub use crate::receiver::store::{self as inbox, INBOX};
}

impl From<crate::store::tokens::TokenError> for crate::cli::CliError {
    fn from(error: crate::store::tokens::TokenError) -> Self {
        crate::app::AppError::from(error).into()
    }
}
