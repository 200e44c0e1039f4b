//! Macros that the store modules of this crate and of `surehook` share.

/// Builds a struct from a row. Each listed field is read from the column of the same name, and an error is returned
/// with `?`. Any other fields follow a semicolon, as in a struct expression.
#[doc(hidden)]
#[macro_export]
macro_rules! __read_row {
    ($row:ident => $($name:ident)::+ { $($column:ident),+ $(,)? $(; $($other_fields:tt)+)? }) => {
        $($name)::+ { $($column: $row.try_get(stringify!($column))?,)+ $($($other_fields)+)? }
    };
}

/// Lists migrations by name. Each is the file `migrations/NAME.sql` of the calling crate.
#[doc(hidden)]
#[macro_export]
macro_rules! __migrations {
    ($($name:literal),+ $(,)?) => {
        &[$($crate::store::migrate::Migration {
            name: $name,
            sql: include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/", $name, ".sql")),
        }),+]
    };
}

pub use {__migrations as migrations, __read_row as read_row};
