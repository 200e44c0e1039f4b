//! The repository lifecycle and everyday Git use, tested through the binary.

mod default_branch;
mod delete;
mod git_use;
mod grants;
mod reimport;
mod rename;
mod settings;
mod support;
