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

pub use __read_row as read_row;
