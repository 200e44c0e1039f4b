//! Tests of access.

mod managing_tokens;
mod owner_tokens;
mod view_grants;
