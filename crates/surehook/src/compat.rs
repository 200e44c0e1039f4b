//! The released names of items that were moved or renamed. New code uses the current names.
//!
//! Each `in_*` module is re-exported by the module that it names. This file is a table, so rustfmt skips it.

pub use crate::alerting::watchdog;
pub use crate::git::owner;
pub use crate::repository::{
    backup, hook_socket as doorbell, hosted as hosting, imported as importing, maintenance as upkeep,
};
pub use crate::{postgres as embedded, receiver as receive, server as serve};

pub(crate) mod in_accept { pub use crate::capture::accept::RefUpdate as Step; }
pub(crate) mod in_capture { pub use crate::capture::{capturer as announce, directory as folder, queue as turns}; }
pub(crate) mod in_capturer {
    pub use crate::capture::capturer::{CaptureError as AnnounceError, Captured as Announced, Capturer as Announcer};
}
pub(crate) mod in_command { pub use crate::git::command::GitMaintenance as GitUpkeep; }
pub(crate) mod in_config { pub use crate::config::file::MaintenanceConfig as UpkeepConfig; }
pub(crate) mod in_cursors {
    pub use crate::capture::accept::{Accepted, RefUpdate as Step, accept_push};
    pub use crate::store::cursors::move_positions as move_places;
}
pub(crate) mod in_directory { pub use crate::capture::directory::sync_refs as make_lasting; }
pub(crate) mod in_facts { pub use crate::payload::facts::RefUpdate as Step; }
pub(crate) mod in_git { pub use crate::{git::push_response as push_answer, web::git as http}; }
pub(crate) mod in_hook_socket {
    pub use crate::repository::hook_socket::{HookSocket as Bell, notify as ring, parse_notification as parse_ring};
}
pub(crate) mod in_imported { pub use crate::git::imported::{NotifyCommand as Ringer, has_notify_hook as rings}; }
pub(crate) mod in_lookup { pub use crate::store::lookup::{EndpointStatus as Standing, endpoint_status as standing}; }
pub(crate) mod in_maintenance {
    pub use crate::repository::maintenance::{Maintenance as Upkeep, Preemption as GiveWay};
}
pub(crate) mod in_owner { pub use crate::git::owner::Relation as Standing; }
pub(crate) mod in_prepare {
    pub use crate::capture::prepare::{
        PrepareError as Doubt, PrepareRequest as Question, PreparedUpdate as PreparedStep,
    };
}
pub(crate) mod in_presence { pub use crate::git::presence::scan as look; }
pub(crate) mod in_push_response { pub use crate::git::push_response::ResponseFilter as AnswerFilter; }
pub(crate) mod in_queue { pub use crate::capture::queue::CaptureQueue as Turns; }
pub(crate) mod in_receiver_store { pub use crate::receiver::store::BuildOutcome as Outcome; }
pub(crate) mod in_reflog { pub use crate::capture::reflog::{Position as Place, is_fully_captured as is_all_told}; }
pub(crate) mod in_runbook {
    pub use crate::model::runbook::{
        DATABASE_UNAVAILABLE as DATABASE_AWAY, FREQUENT_LOOPS as MUST_COME_ROUND, database_unavailable as database_away,
    };
}
pub(crate) mod in_snapshot { pub use crate::capture::snapshot::scan as look; }
pub(crate) mod in_store {
    pub use crate::receiver::store::{self as inbox, INBOX};
    pub use crate::{alerting::monitor as watch, store::cursors as announce};
}
pub(crate) mod in_transitions { pub use crate::capture::transitions::baseline_position as baseline_place; }
pub(crate) mod in_trim { pub use crate::capture::trim::Removable as Told; }
pub(crate) mod in_unchanged { pub use crate::capture::unchanged::{Fingerprint as Print, fingerprint as print}; }

impl crate::capture::capturer::Capturer {
    #[doc(hidden)]
    pub async fn announce(&self, id: uuid::Uuid) -> Result<in_capturer::Announced, in_capturer::AnnounceError> {
        self.capture(id).await
    }
}

impl crate::git::owner::Owner {
    #[doc(hidden)]
    pub fn standing(self) -> in_owner::Standing { self.relation() }
}

impl crate::repository::hook_socket::HookSocket {
    #[doc(hidden)]
    pub fn hang(path: &std::path::Path) -> std::io::Result<Self> { Self::bind(path) }
}

// These were unwind safe through the poisoning of their locks.
impl<T> std::panic::RefUnwindSafe for in_queue::Turns<T> {}
impl<T> std::panic::UnwindSafe for in_queue::Turns<T> {}
impl std::panic::RefUnwindSafe for in_maintenance::GiveWay {}
impl std::panic::UnwindSafe for in_maintenance::GiveWay {}
impl std::panic::RefUnwindSafe for crate::capture::unchanged::Unchanged {}

impl From<crate::store::tokens::TokenError> for crate::cli::CliError {
    fn from(error: crate::store::tokens::TokenError) -> Self {
        crate::app::AppError::from(error).into()
    }
}
