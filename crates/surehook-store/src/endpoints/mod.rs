//! Endpoints.

pub mod branches;
pub mod routes;
pub mod scopes;
