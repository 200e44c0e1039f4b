//! The lifecycle of repositories, on disk and in the database.

pub mod backup;
pub mod commit;
pub mod heads;
pub mod hook_socket;
pub mod hosted;
pub mod imported;
pub mod links;
pub mod maintenance;
pub mod pull_request;
pub mod remote;
pub mod service;
pub mod watched;
pub mod write_test;
