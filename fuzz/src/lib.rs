//! The parsers under test, and the [`properties`] that the fuzz targets check.
//!
//! The parsers are compiled from the product's source files, under the same module paths. Depending on the `surehook`
//! crate instead would instrument the whole server and hide the parsers' crate-private items.

mod input;
pub mod properties;

#[path = "../../crates/surehook/src/capture"]
#[expect(dead_code, reason = "some helpers have callers only in the product")]
pub mod capture {
    pub mod reflog;
    pub mod refs;
}

#[path = "../../crates/surehook/src/git"]
pub mod git {
    pub mod pktline;
    pub mod push_answer;
    pub mod push_request;
}

#[path = "../../crates/surehook/src/model"]
pub mod model {
    pub mod cursor;
}

#[path = "../../crates/surehook/src/payload"]
#[expect(dead_code, reason = "some helpers have callers only in the product")]
pub mod payload {
    pub mod object;
}
