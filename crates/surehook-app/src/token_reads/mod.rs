//! Token reads.

pub mod owner;
mod owner_views;
mod repository;
