//! Benchmarks the surehook binary against other PostgreSQL job queues. `benches/README.md` describes the method.
//!
//! This process only coordinates. PostgreSQL, the receiver, workers and producers are its children and exit with it.

mod child;
mod cli;
mod clock;
mod contender;
mod cpu;
mod load;
mod post;
mod publisher;
mod report;
mod scenario;
mod server;
mod sink;

use anyhow::Result;
use clap::Parser as _;

use crate::cli::{Hidden, Options};

fn main() -> Result<()> {
    // Child processes run this program with a hidden subcommand. `long_run.py` starts two of them itself.
    match std::env::args().nth(1).as_deref() {
        Some("sink" | "publisher" | "contender") => match Hidden::parse() {
            Hidden::Sink { endpoints } => sink::main(endpoints),
            Hidden::Publisher(schedule) => publisher::main(schedule),
            Hidden::Contender { name, setup } => contender::main(&name, setup),
        },
        _ => {
            let options = Options::parse();
            let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
            runtime.block_on(scenario::run(&options))
        }
    }
}
