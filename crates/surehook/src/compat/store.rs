//! The released paths under `surehook::store`.

pub use surehook_receiver::store::INBOX;
pub use surehook_store::{REPOSITORIES, prepare};

pub use crate::alerting::monitor as watch;
pub use crate::receiver::store as inbox;
pub use crate::store::cursors as announce;

pub mod alerts {
    pub use surehook_store::alerts::{
        Alert, AlertChange, AlertKind, KINDS, count_open, kind_names, list_all, list_open, open, resolve,
    };
}

pub mod cursors {
    pub use surehook_capture::capture::accept::{Accepted, RefUpdate as Step, accept_push};
    pub use surehook_store::repositories::cursors::{
        REF_NAME_BYTES_MAX, RefRow, bound_lock_waits, insert_baseline, is_contention, lock, move_positions,
        move_positions as move_places, read_refs, set_aside,
    };
}

pub mod lookup {
    pub use surehook_store::repositories::lookup::{
        EndpointStatus, EndpointStatus as Standing, Health, Storage, Unfinished, endpoint_status,
        endpoint_status as standing, health, repository_id, repository_names, storages, unfinished_repositories,
    };
}

pub mod pushes {
    pub use surehook_store::pushes::running::{forget, note, noted};
}

pub mod repositories {
    pub use surehook_store::repositories::{
        Inserted, NewRepository, Origin, Repository, RepositoryState, StateChange, find_by_id, find_by_name,
        forget_creating, insert_creating, knows_storage, list, list_of_storage, mark_active, mark_deleted,
        mark_deleting, mark_detached, mark_storage_available, mark_storage_unavailable, register_storage,
        set_followed_state, storage_at,
    };
}

pub mod tokens {
    pub use surehook_store::access::tokens::{
        Access, NewToken, Revoked, Token, TokenError, Verdict, authorize, create, list, revoke,
    };
}
