//! An empty crate that depends on every dependency of the workspace.
//!
//! Cargo chooses a dependency's features from the packages that a command selects, so `cargo test -p NAME` would compile
//! the dependencies again with fewer features. Every crate has this one as a development dependency, which makes the
//! choice the same for all selections. `./test dependencies` checks that it is.
