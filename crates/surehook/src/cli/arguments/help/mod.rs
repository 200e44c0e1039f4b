//! Lays out the help and the usage errors. `-h` fits on one screen, and `--help` shows all of a command's own
//! options.

mod groups;
#[cfg(test)]
mod tests;

use std::io::Write as _;
use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, Command};

use self::groups::{COMMON_OPTIONS, GROUPS, Group};

/// The help wraps at this column in a wider terminal.
pub(crate) const WIDTH_MAX: usize = 110;
const SHORT_EXAMPLES_MAX: usize = 3;
const USAGE_ERROR: i32 = 2;

/// The groups take the place of the parser's single list of commands.
const GROUPED_TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}";

/// Parses the arguments of this process. Exits after it has printed the help or a usage error.
pub(crate) fn matches_or_exit(parser: impl Fn() -> Command) -> ArgMatches {
    // Laying out the help takes longer than parsing, and only an error or a request for help shows it.
    if let Ok(matches) = parser().try_get_matches() {
        return matches;
    }
    let arranged = || lay_out(parser());
    arranged().try_get_matches().unwrap_or_else(|error| {
        // The parser prints the help itself only if no option is set, even in the environment.
        if error.kind() == ErrorKind::MissingSubcommand
            && let Err(help) = arranged().try_get_matches_from(std::env::args_os().chain(["-h".into()]))
            && help.kind() == ErrorKind::DisplayHelp
        {
            let _ = write!(std::io::stderr(), "{}", help.render());
            std::process::exit(USAGE_ERROR);
        }
        let words = Vec::from_iter(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()));
        super::hints::add(without_hidden_commands(error, &parser()), parser(), &words, Path::new(".")).exit()
    })
}

fn lay_out(parser: Command) -> Command {
    refer_to_globals("surehook --help", hide_globals_in_commands(arrange(parser, "surehook")))
}

fn arrange(command: Command, path: &str) -> Command {
    let command = command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        arrange(child, &path)
    });
    shorten(group_commands(command, path), path)
}

fn group_commands(command: Command, path: &str) -> Command {
    let groups: Vec<&Group> = GROUPS.iter().filter(|group| group.parent == path).collect();
    if groups.is_empty() {
        return command;
    }
    let header = *command.get_styles().get_header();
    let mut short = Vec::new();
    let mut long = Vec::new();
    for group in groups {
        let heading = format!("{header}{}:{header:#}", group.heading);
        let described = format!("{heading}\n{}", describe(group, &command));
        let named = format!("{heading}\n  {}", group.commands.join(", "));
        short.push(if group.is_common { described.clone() } else { named });
        long.push(described);
    }
    command
        .help_template(format!("{GROUPED_TEMPLATE}{header}Options:{header:#}\n{{options}}{{after-help}}"))
        .before_help(short.join("\n\n"))
        .before_long_help(long.join("\n\n"))
}

/// Lists the commands of a group as the parser would list them if they were the only ones.
fn describe(group: &Group, parent: &Command) -> String {
    let summary =
        |name: &&'static str| Some(Command::new(*name).about(parent.find_subcommand(name)?.get_about()?.clone()));
    let mut list = Command::new("group")
        .subcommands(group.commands.iter().filter_map(summary))
        .disable_help_subcommand(true)
        .max_term_width(WIDTH_MAX)
        .help_template("{subcommands}");
    list.render_help().ansi().to_string().trim_end().to_owned()
}

/// Leaves the global options, the rare options, the later examples and the notes to `--help`.
fn shorten(command: Command, path: &str) -> Command {
    let common = COMMON_OPTIONS.iter().find(|(known, _)| *known == path).map(|(_, options)| *options);
    let command = command.mut_args(|argument| {
        let is_rare = common.zip(argument.get_long()).is_some_and(|(common, name)| !common.contains(&name));
        let is_hidden = is_rare || argument.is_global_set();
        argument.hide_short_help(is_hidden)
    });
    let more = match path {
        "surehook" => "For details and the global options, such as --data and --json: surehook --help".to_owned(),
        _ => format!("For details: {path} --help. For global options: surehook --help"),
    };
    let Some(long) = command.get_after_help().map(ToString::to_string) else {
        return command.after_help(more).after_long_help("");
    };
    // A grouped list of commands leaves no room for examples.
    let short = if long.starts_with("Example") && command.get_before_help().is_none() {
        let examples = long.lines().take_while(|line| !line.is_empty()).take(1 + SHORT_EXAMPLES_MAX);
        format!("{}\n\n{more}", Vec::from_iter(examples).join("\n"))
    } else {
        more
    };
    command.after_help(short).after_long_help(long)
}

/// The parser would offer the internal commands too.
fn without_hidden_commands(mut error: clap::Error, root: &Command) -> clap::Error {
    for kind in [ContextKind::SuggestedSubcommand, ContextKind::ValidSubcommand] {
        if let Some(ContextValue::Strings(mut names)) = error.get(kind).cloned() {
            names.retain(|name| !root.find_subcommand(name).is_some_and(Command::is_hide_set));
            if names.is_empty() {
                error.remove(kind);
            } else {
                error.insert(kind, ContextValue::Strings(names));
            }
        }
    }
    error
}

/// Gives every command hidden copies of the global options. The parser then does not pass the visible ones down.
pub(crate) fn hide_globals_in_commands(root: Command) -> Command {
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
pub(crate) fn refer_to_globals(page: &str, parent: Command) -> Command {
    parent.mut_subcommands(|command| {
        let pointer = format!("Global options: --data, --json and others; see {page}");
        let notes = command.get_after_long_help().or(command.get_after_help()).map(ToString::to_string);
        let notes = format!("{pointer}\n\n{}", notes.unwrap_or_default());
        refer_to_globals(page, command.after_long_help(notes.trim_end().to_owned()))
    })
}
