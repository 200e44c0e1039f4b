//! The options of `surehook demo`.

use clap::{Arg, Args};

/// Options of `demo`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
    surehook demo                 pushes once, then keeps serving your own pushes\n  \
    surehook demo --once          exits after the build, with 0 only if it succeeded")]
// A field for `--listen` would break programs that construct this struct. `Configuration` holds the value.
#[command(arg = demo_listen())]
pub(crate) struct DemoArgs {
    /// Exit after the build
    #[arg(long)]
    pub once: bool,
}

fn demo_listen() -> Arg {
    Arg::new("listen")
        .long("listen")
        .value_name("ADDRESS")
        .value_parser(surehook_core::config::input::listen_address)
        .help("Address of the server and its dashboard [default: 127.0.0.1:8080, or else a free port]")
}
