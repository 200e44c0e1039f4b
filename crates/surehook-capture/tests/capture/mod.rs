//! Capture with real git and PostgreSQL: every ref update produces exactly one event, in order.

mod differential;
mod faults;
mod history;
mod payloads;
mod pushes;
mod support;
