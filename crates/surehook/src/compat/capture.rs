//! The released paths under `surehook::capture`.

pub use crate::capture::{capturer as announce, directory as folder, queue as turns};

pub mod accept {
    pub use surehook_capture::capture::accept::{Accepted, RefUpdate, RefUpdate as Step, accept_push};
}

pub mod capturer {
    pub use surehook_capture::capture::capturer::{
        Baseline, CaptureError, CaptureError as AnnounceError, Captured, Captured as Announced, Capturer,
        Capturer as Announcer,
    };
}

pub mod directory {
    pub use surehook_capture::capture::directory::{
        HIGH_WATER_FILE, HighWater, default_branch, open, read_high_water, sync_refs, sync_refs as make_lasting,
        write_high_water,
    };
}

pub mod prepare {
    pub use surehook_capture::capture::prepare::{
        FACTS_BYTES, FactsCache, PrepareError, PrepareError as Doubt, PrepareRequest, PrepareRequest as Question,
        Prepared, PreparedUpdate, PreparedUpdate as PreparedStep, baseline, prepare,
    };
}

pub mod queue {
    pub use surehook_capture::capture::queue::{CaptureQueue, CaptureQueue as Turns};
}

pub mod reflog {
    pub use surehook_capture::capture::reflog::{
        Begins, Identity, Line, Log, Position, Position as Place, Source, Update, is_fully_captured,
        is_fully_captured as is_all_told, parse,
    };
}

pub mod refs {
    pub use surehook_capture::capture::refs::{RefState, Refs, is_ref_name, read_loose, read_some, ref_path};
}

pub mod snapshot {
    pub use surehook_capture::capture::snapshot::{Found, baseline, log_path, scan, scan as look};
}

pub mod storage {
    pub use surehook_capture::capture::storage::{STORAGE_ID_FILE, check, read_id, read_or_create_id};
}

pub mod transitions {
    pub use surehook_capture::capture::transitions::{
        Cursor, Derived, Disappearance, Evidence, RefTransition, Transition, baseline_position,
        baseline_position as baseline_place, derive, derive_symbolic, judge_disappearance, merge,
    };
}

pub mod trim {
    pub use surehook_capture::capture::trim::{Removable, Removable as Told, Trimmed, keep_from, trim};
}

pub mod unchanged {
    pub use surehook_capture::capture::unchanged::{
        Fingerprint, Fingerprint as Print, Row, Unchanged, fingerprint, fingerprint as print,
    };
}
