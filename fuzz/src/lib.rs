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
    pub mod push_request;
    pub mod push_response;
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

/// The included files re-export their released names from this module.
mod compat {
    pub(crate) mod in_push_response {
        pub use crate::git::push_response::ResponseFilter as AnswerFilter;
    }
    pub(crate) mod in_reflog {
        pub use crate::capture::reflog::Position as Place;
    }
}
