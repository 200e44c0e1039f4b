//! Lists the global options on the page of `surehook` only. Every command still accepts them.

use clap::{Arg, Command};

/// Gives every command hidden copies of the global options. The parser then does not pass the visible ones down.
pub(crate) fn hide_in_commands(root: Command) -> Command {
    let globals = root.get_arguments().filter(|option| option.is_global_set());
    let hidden: Vec<Arg> = globals.map(|option| option.clone().hide(true)).collect();
    root.mut_subcommands(|command| {
        // `serve` and `worker` have their own --config.
        let is_inherited = |global: &&Arg| command.get_arguments().all(|own| own.get_id() != global.get_id());
        let inherited: Vec<Arg> = hidden.iter().filter(is_inherited).cloned().collect();
        command.args(inherited)
    })
}

/// Begins the notes of every command below `parent` with a line that refers to `page` for the global options.
pub(crate) fn refer_to(page: &str, parent: Command) -> Command {
    parent.mut_subcommands(|command| {
        let pointer = format!("Global options: --data, --json and others; see {page}");
        let notes = command.get_after_long_help().or(command.get_after_help()).map(ToString::to_string);
        let notes = format!("{pointer}\n\n{}", notes.unwrap_or_default());
        refer_to(page, command.after_long_help(notes.trim_end().to_owned()))
    })
}
