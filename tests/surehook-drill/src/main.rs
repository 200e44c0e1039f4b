//! `surehook-drill` pushes with real git clients while networks, processes and databases fail. It then compares four
//! independent records to detect lost, invented or reordered webhooks.

mod cli;

fn main() -> std::process::ExitCode {
    cli::main()
}
