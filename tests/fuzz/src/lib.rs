//! The parsers under test, and the [`properties`] that the fuzz targets check.
//!
//! The parsers are compiled from the product's source files. Depending on their crates instead would instrument most of
//! the server and hide the parsers' crate-private items.

// The parsers import `model` from that crate.
extern crate self as surehook_core;

mod input;
pub mod properties;

#[path = "../../../crates/surehook-capture/src/capture"]
#[expect(dead_code, reason = "some helpers have callers only in the product")]
pub mod capture {
    pub mod reflog;
    pub mod refs;
}

#[path = "../../../crates/surehook-git/src"]
pub mod git {
    pub mod pktline;
    pub mod push_request;
    pub mod push_response;
}

#[path = "../../../crates/surehook-core/src/model"]
pub mod model {
    pub mod repositories {
        pub mod cursor;
    }
}

#[path = "../../../crates/surehook-capture/src/payload"]
#[expect(dead_code, reason = "some helpers have callers only in the product")]
pub mod payload {
    pub mod object;
}

#[path = "../../../crates/surehook-core/src/model/builds/facts/triggers/mod.rs"]
pub mod triggers;
