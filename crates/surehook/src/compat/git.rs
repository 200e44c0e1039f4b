//! The released paths under `surehook::git`.

pub use crate::git::push_response as push_answer;
pub use crate::web::git as http;

pub mod backend {
    pub use surehook_git::backend::{
        Access, Credentials, GitBackend, Granted, NotedPush, ObjectFormat, Origin, PushOutcome, Refusal,
        RepositoryOnDisk,
    };
}

pub mod command {
    pub use surehook_git::command::{Git, GitError, GitMaintenance, GitMaintenance as GitUpkeep, GitSettings, Service};
}

pub mod hosted {
    pub use surehook_git::hosted::{GoneRepository, HostedError, HostedRepositories, ID_KEY, Leftovers, NewRepository};
}

pub mod imported {
    pub use surehook_git::imported::{
        Hook, ImportedError, ImportedRepository, NotifyCommand, NotifyCommand as Ringer, has_notify_hook,
        has_notify_hook as rings, keeps_logs,
    };
}

pub mod lock {
    pub use surehook_git::lock::{LOCK_FILE, Locked, exclusive_now, shared};
}

pub mod name {
    pub use surehook_git::name::{
        NAME_BYTES_MAX, NameError, RESERVED_FIRST_SEGMENTS, RepoName, SEGMENT_BYTES_MAX, SEGMENTS_MAX,
    };
}

pub mod network_disk {
    pub use surehook_git::network_disk::kind_of;
}

pub mod owner {
    pub use surehook_git::owner::{Owner, Relation, Relation as Standing, hand_over};
}

pub mod pktline {
    pub use surehook_git::pktline::{
        BadPacket, Band, Decoder, EMPTY_PROGRESS, FLUSH, PACKET_BYTES_MAX, Packet, encode, fatal, packet, progress,
    };
}

pub mod presence {
    pub use surehook_git::presence::{Presence, scan, scan as look};
}

pub mod push_request {
    pub use surehook_git::push_request::{Framing, HeadError, HeadLimits, HeadParser, Progress, PushHead};
}

pub mod push_response {
    pub use surehook_git::push_response::{Ending, Exit, ResponseFilter, ResponseFilter as AnswerFilter};
}

pub mod stale {
    pub use surehook_git::stale::{Cleaned, clean, clean_alone, clean_temporary, is_older, ref_locks};
}
