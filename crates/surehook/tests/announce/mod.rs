//! Announcing against a real git and a real PostgreSQL: what was pushed is told, once, in order, and nothing else.

mod differential;
mod faults;
mod history;
mod payloads;
mod pushes;
mod support;
