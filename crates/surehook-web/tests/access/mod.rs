//! Tests of access.

mod owner_tokens;
mod view_grants;
