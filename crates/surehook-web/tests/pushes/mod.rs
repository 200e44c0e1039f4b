//! Tests of pushes.

mod list;
