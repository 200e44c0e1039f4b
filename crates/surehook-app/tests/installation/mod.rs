//! Tests of installation.

mod changed_world;
mod upgrades;
