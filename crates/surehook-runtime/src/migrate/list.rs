//! The macro with which every crate lists its migrations.

/// Lists migrations by name. Each is the file `migrations/NAME.sql` of the calling crate.
///
/// The list may start with `functions: [NAME, …];`. Those are the files `sql/NAME.sql`, which become its last entry.
#[doc(hidden)]
#[macro_export]
macro_rules! __migrations {
    ($(functions: [$($file:literal),+ $(,)?];)? $($name:literal),+ $(,)?) => {
        &[
            $($crate::store::installation::migrate::Migration {
                name: $name,
                sql: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/", $name, ".sql")),
            },)+
            $($crate::store::installation::migrate::Migration {
                name: concat!("functions ", env!("CARGO_PKG_VERSION")),
                sql: concat!($(include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/sql/", $file, ".sql")), "\n"),+),
            },)?
        ]
    };
}

pub use __migrations as migrations;
