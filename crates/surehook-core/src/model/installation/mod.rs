//! The rules for the installation as a whole. `self_check` judges a process by its latest test events.

pub mod self_check;
