//! The crash matrix: surehook, its git child or PostgreSQL is killed at each crash point, once and twice in a row.
//! Afterwards every ref update has exactly one event, which was delivered and built once.

mod deployment;
mod document;
mod fan_out;
mod matrix;
