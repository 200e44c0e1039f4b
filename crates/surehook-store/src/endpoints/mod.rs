//! Relates endpoints to repositories. The table `endpoints` itself belongs to `surehook-outbox`.
//!
//! `routes` finds the endpoints that receive a repository's pushes. `scopes` and `branches` find the settings that
//! match nothing, and `endpoint_checks` has the queries of other checks. `build_policies` reads and writes the options about builds,
//! and `owner_changes` what a customer has changed.
//!
//! The meaning of a scope is in the outbox's `model/scope.rs`, and in the SQL functions `outbox_find_by_scope`,
//! `outbox_is_excluded` and `outbox_scope_omits_pushes`. The outbox's `store/endpoints/scoped_events.rs` must find every event
//! that they accept. `surehook_is_forge_name` decides which names ignore case.
//!
//! The meaning of an event type is in `outbox_subscribes_to`. `outbox_type_keys` and `outbox_unscoped_endpoints` must
//! find every endpoint that it accepts.

pub mod branches;
pub mod build_policies;
pub mod endpoint_checks;
pub mod owner_changes;
pub mod routes;
pub mod scopes;
