//! The crash matrix: at each named step of the product, and of git under it, surehook or its git child or PostgreSQL is
//! killed, once and twice in a row. Afterwards every ref that moved has exactly one event, which arrived and was built once.

mod document;
mod fan_out;
mod ground;
mod matrix;
