//! The macro with which every crate lists its migrations.

/// Lists migrations by name. Each is the file `migrations/NAME.sql` of the calling crate.
#[doc(hidden)]
#[macro_export]
macro_rules! __migrations {
    ($($name:literal),+ $(,)?) => {
        &[$($crate::store::installation::migrate::Migration {
            name: $name,
            sql: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/", $name, ".sql")),
        }),+]
    };
}

pub use __migrations as migrations;
