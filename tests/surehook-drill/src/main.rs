//! `surehook-drill` pushes with real git clients while networks, processes and databases fail. It then compares four
//! independent records to detect lost, invented or reordered webhooks.
//!
//! The clients are real, because a push must be able to fail between its pack, its refs and its response. The drill
//! starts PostgreSQL itself, because the embedded server's supervisor would undo its faults.

mod cli;

fn main() -> std::process::ExitCode {
    cli::main()
}
