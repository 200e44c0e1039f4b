//! Relates endpoints to repositories. The table `endpoints` itself belongs to `surehook-outbox`.
//!
//! `routes` finds the endpoints that receive a repository's pushes. `scopes` and `branches` find the settings that
//! match nothing.

pub mod branches;
pub mod routes;
pub mod scopes;
