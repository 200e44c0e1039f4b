//! The released paths under `surehook::payload`.

pub mod facts {
    pub use surehook_capture::payload::facts::{Commit, Facts, Limits, Person, RefUpdate, RefUpdate as Step, read};
}

pub mod files {
    pub use surehook_capture::payload::files::{Changes, compare};
}

pub mod native {
    pub use surehook_capture::payload::native::{EVENT_TYPE, Numbers, Push, event_id, render};
}

pub mod object {
    pub use surehook_capture::payload::object::{Commit, Signature, TreeEntry, commit, tag_target, tree};
}

pub mod objects {
    pub use surehook_capture::payload::objects::{Link, Objects, Unreadable};
}

pub mod range {
    pub use surehook_capture::payload::range::{Range, range};
}

pub mod subject {
    pub use surehook_capture::payload::subject::subject_of;
}

pub mod text {
    pub use surehook_core::text::{Encoding, shortened, text};
}
