//! `surehook completions` and `surehook man-pages`. Both are generated from the parser, and need no configuration or
//! database.

use std::path::PathBuf;

use clap::{Args, Command};
use clap_complete::Shell;
use serde_json::json;
use surehook_core::manual;

use crate::cli::arguments::help;
use crate::cli::output::{CliError, Out};

/// Options of `surehook completions`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  source <(surehook completions bash)\n  \
                        surehook completions zsh > \"${fpath[1]}/_surehook\"\n  \
                        surehook completions fish > ~/.config/fish/completions/surehook.fish")]
pub(crate) struct CompletionsArgs {
    /// The shell that will load the script
    #[arg(value_enum)]
    shell: Shell,
}

/// Options of `surehook man-pages`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  surehook man-pages ~/.local/share/man/man1")]
pub(crate) struct ManPagesArgs {
    /// Directory for the pages, created if missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn completions(args: &CompletionsArgs, parser: Command, out: Out) -> Result<(), CliError> {
    // The generator panics if a write fails, so it gets a buffer instead of standard output.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut without_hidden_commands(&parser), "surehook", &mut script);
    let script = String::from_utf8_lossy(&script);
    out.verbatim(&json!({ "script": script }), || script.trim_end().to_owned())
}

pub(crate) fn man_pages(args: &ManPagesArgs, parser: Command, out: Out) -> Result<(), CliError> {
    let directory = args.directory.to_string_lossy();
    let pages = help::hide_globals_in_commands(naming_installed_manual(naming_variables(parser)));
    std::fs::create_dir_all(&args.directory)
        .and_then(|()| clap_mangen::generate_to(help::refer_to_globals("surehook(1).", pages), &args.directory))
        .map_err(|error| {
            CliError::new(format!("Cannot write man pages to {directory}: {error}."), "Choose a writable directory.")
        })?;
    out.verbatim(&json!({ "directory": directory }), || format!("Wrote man pages to {directory}."))
}

/// Adds each option's environment variable to its description, as `--help` does.
fn naming_variables(command: Command) -> Command {
    command.mut_subcommands(naming_variables).mut_args(|argument| {
        let help = argument.get_long_help().or(argument.get_help());
        let Some((help, variable)) = help.zip(argument.get_env()) else { return argument };
        let help = format!("{help} [env: {}]", variable.display());
        argument.long_help(help)
    })
}

/// Man pages are packaged for other machines, so they must not name the manual of the machine that generates them.
fn naming_installed_manual(command: Command) -> Command {
    let command = command.mut_subcommands(naming_installed_manual);
    let Some((notes, root)) = command.get_after_help().map(ToString::to_string).zip(manual::root()) else {
        return command;
    };
    command.after_help(notes.replace(&*root.join("docs").to_string_lossy(), "/usr[/local]/share/doc/surehook/docs"))
}

/// The generated scripts would otherwise offer the internal commands too.
fn without_hidden_commands(full: &Command) -> Command {
    Command::new("surehook")
        .version(env!("CARGO_PKG_VERSION"))
        .args(full.get_arguments())
        .subcommands(full.get_subcommands().filter(|command| !command.is_hide_set()))
}
