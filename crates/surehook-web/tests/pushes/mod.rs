//! Tests of pushes.

mod figures;
mod list;
mod results;
