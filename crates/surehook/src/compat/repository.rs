//! The released paths under `surehook::repository`.

pub mod backup {
    pub use surehook_capture::repository::backup::{Copied, copy_storage};
}

pub mod hook_socket {
    pub use surehook_capture::repository::hook_socket::{
        HookSocket, HookSocket as Bell, notify, notify as ring, parse_notification, parse_notification as parse_ring,
        socket_path,
    };
}

pub mod hosted {
    pub use surehook_capture::repository::hosted::{Finished, HostingError, Storage};
}

pub mod imported {
    pub use surehook_capture::repository::imported::{ImportError, Imported, Importer};
}

pub mod maintenance {
    pub use surehook_capture::repository::maintenance::{
        Ended, Maintenance, Maintenance as Upkeep, Observer, Preemption, Preemption as GiveWay, STAMP_FILE, Task,
    };
}
