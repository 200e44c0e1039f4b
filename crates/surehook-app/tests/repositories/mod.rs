//! Tests of repositories.

mod ids;
mod use_cases;
