//! Imported repositories, written to over SSH, through gitolite and directly on disk.

mod accounts;
mod commands;
mod hook_socket;
mod kills;
mod links;
mod owners;
mod reflogs;
mod rejections;
mod scan;
mod ssh;
mod support;
