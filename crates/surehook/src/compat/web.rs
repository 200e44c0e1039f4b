//! The released paths under `surehook::web`.

pub mod git {
    pub use surehook_web::git::{GitHttpSettings, GitService, Stopped};
}
