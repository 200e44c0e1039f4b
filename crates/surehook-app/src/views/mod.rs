//! The parts from which every subject builds its results: pages, warnings, open enums and masked secrets.

pub mod mask;
mod masked_json;
pub(crate) mod open_enum;
pub(crate) mod paging;
#[macro_use]
pub(crate) mod row_view;
pub(crate) mod warnings;
