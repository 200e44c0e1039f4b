#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod address;
pub mod admission;
pub mod crash;
pub mod error;
pub mod memory;
pub mod migrate;
pub mod postgres;
pub mod statements;
pub mod supervision;
pub mod tls;

pub use postgres::connection::{ConnectionSettings, HostWithoutTls, SettingsError};
pub use postgres::database::{Database, Sessions};
pub use postgres::error::{DatabaseError, SessionError};
pub use postgres::master_keys::MasterKeys;
pub use postgres::pooler::Pooler;
pub use postgres::reader_plans::Plan;
pub use postgres::schema::{Schema, SchemaError};
pub use postgres::session::{Session, Sql, Transaction};
pub use postgres::sql::RunStatement;
pub use statements::{Fragment, Statement};
