//! The released modules of `surehook::cli`, which re-exports this one.

pub mod alert {
    pub use crate::cli::commands::check::alert::AlertCommand;
}

pub mod backfill {
    pub use crate::cli::commands::set_up::endpoint::backfill::BackfillArgs;
}

pub mod delivery {
    pub use crate::cli::commands::check::delivery::DeliveryCommand;
}

pub mod dlq {
    pub use crate::cli::commands::check::dlq::{ChosenArgs, DlqCommand, WhichArgs};
}

pub mod endpoint {
    pub use crate::cli::commands::set_up::endpoint::{EndpointCommand, SetArgs, TestArgs};
}

pub mod endpoint_add {
    pub use crate::cli::commands::set_up::endpoint::add::AddArgs;
}

pub mod event {
    pub use crate::cli::commands::history::event::{EventCommand, OfArgs};
}

pub mod import {
    pub use crate::cli::commands::set_up::repo::import::{ImportArgs, RingArgs};
}

pub mod job {
    pub use crate::cli::commands::history::job::JobCommand;
}

pub mod replay {
    pub use crate::cli::commands::check::dlq::replay::ReplayArgs;
}

pub mod repo {
    pub use crate::cli::commands::set_up::repo::{RepoCommand, SetArgs};
}

pub mod token {
    pub use crate::cli::commands::set_up::token::TokenCommand;
}

pub mod watch {
    pub use crate::cli::commands::set_up::repo::watch::{UnwatchArgs, WatchArgs};
}
