//! Types and rules that several layers share. Nothing here performs I/O, except that `memory_limit` reads the
//! limits of the process.

pub mod address;
pub(crate) mod admission;
pub(crate) mod aead;
pub(crate) mod client_identity;
pub mod clock;
pub(crate) mod credentials;
pub mod delivery;
pub mod endpoint;
pub mod failure;
pub(crate) mod invalid_reason;
pub mod mask;
pub(crate) mod memory;
mod memory_limit;
pub(crate) mod owner;
pub mod pace;
pub(crate) mod path_keys;
pub(crate) mod pause;
pub(crate) mod random;
pub mod ranges;
pub(crate) mod redirect;
pub mod retry;
pub mod routing;
pub(crate) mod scope;
pub(crate) mod send_mode;
pub(crate) mod settings;
pub(crate) mod settings_version;
pub(crate) mod shared_failure;
pub(crate) mod sql_enum;
pub(crate) mod subject;
pub mod target;
pub(crate) mod waiting;
