//! The released paths under `surehook::postgres`.

pub use surehook_store::postgres::{Embedded, EmbeddedError, Role, open};

pub mod dump {
    pub use surehook_store::postgres::dump::{dump, restore};
}
