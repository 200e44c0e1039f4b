//! Views.

pub mod mask;
pub(crate) mod open_enum;
pub(crate) mod paging;
#[macro_use]
pub(crate) mod row_view;
pub(crate) mod warnings;
