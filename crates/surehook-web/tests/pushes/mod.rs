//! Tests of pushes.

mod list;
mod results;
