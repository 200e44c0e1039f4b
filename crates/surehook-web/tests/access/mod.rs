//! Tests of access.

mod owner_tokens;
