//! The hints that follow from the parser's own commands and options, and therefore need no row in the table.

use clap::{Arg, ArgAction, Command};
use surehook_app::views::mask::is_url;
use surehook_core::model::forges::ForgeKind;

use super::line::{Line, find_option, value_name, visible_children};
use super::table::SIMILAR_VERBS;

/// More commands than this are listed one per line.
const INLINE_COMMANDS_MAX: usize = 3;

/// The placeholders of the options whose values often contain spaces.
const TEXT_VALUES: [&str; 4] = ["COMMAND", "HEADER", "SECRET", "TEXT"];

/// For a word that is not a command: its singular, a verb with the same meaning, or the commands that have the verb.
pub(super) fn other_command(line: &Line<'_>, word: &str) -> Option<String> {
    if let Some(noun) = find_noun(line.command, word) {
        return Some(format!("use {}", line.spell(0, noun.get_name())));
    }
    if line.parent.is_some() {
        let commands = Vec::from_iter(similar_verbs(line.command, word).map(|verb| line.spell(0, verb)));
        return (!commands.is_empty()).then(|| format!("use{}", alternatives(&commands)));
    }
    if ForgeKind::ALL.iter().any(|kind| kind.as_str() == word) {
        return Some("see `surehook forge add --help`".to_owned());
    }
    // In `surehook list endpoints`, the next word is the noun.
    let named = line.rest.first().and_then(|next| find_noun(line.command, next));
    let nouns = named.map_or_else(|| visible_children(line.command).collect(), |noun| vec![noun]);
    let mut commands = Vec::new();
    for noun in nouns {
        commands.extend(similar_verbs(noun, word).map(|verb| format!("`surehook {} {verb}`", noun.get_name())));
    }
    (!commands.is_empty()).then(|| format!("the noun comes before the verb:{}", alternatives(&commands)))
}

/// For a word that resembles no command of a noun, such as the name in `surehook endpoint ci`.
pub(super) fn all_commands(line: &Line<'_>) -> Option<String> {
    let noun = line.path.last()?;
    let verbs = Vec::from_iter(visible_children(line.command).map(Command::get_name)).join(", ");
    let exec = if find_option(line.command, "--exec").is_some() { ". To run builds, use --exec COMMAND" } else { "" };
    Some(format!("the commands of {noun} are: {verbs}{exec}"))
}

/// For an unknown option that the command takes in another form.
pub(super) fn other_form(line: &Line<'_>, flag: &str) -> Option<String> {
    let name = flag.strip_prefix("--")?;
    if find_option(line.command, &format!("{flag}-file")).is_some() {
        return Some(format!("put the value in a file, and pass {flag}-file FILE"));
    }
    if let Some(positional) = line.command.get_positionals().next().map(value_name) {
        let is_own_noun = line.parent.is_some_and(|parent| parent.get_name() == name) && positional == "NAME";
        if is_own_noun || positional.eq_ignore_ascii_case(name) {
            return Some(format!("give the value without {flag}, as in {}", line.spell(0, positional)));
        }
    }
    line.command.get_arguments().filter(|option| !option.is_global_set()).find_map(|option| {
        let value = option.get_possible_values().into_iter().find(|value| value.matches(name, false))?;
        Some(format!("use --{} {}", option.get_long()?, value.get_name()))
    })
}

/// For an option of another command: one that follows on the line, or one with the same noun.
pub(super) fn other_owner(line: &Line<'_>, flag: &str) -> Option<String> {
    if line.command.is_subcommand_required_set() {
        return has_option_below(line.command, flag).then(|| format!("put {flag} after the command that takes it"));
    }
    let siblings = visible_children(line.parent?).filter(|sibling| find_option(sibling, flag).is_some());
    let commands = Vec::from_iter(siblings.map(|sibling| line.spell(1, sibling.get_name())));
    (!commands.is_empty())
        .then(|| format!("{flag} is not an option of this command, but of{}", alternatives(&commands)))
}

/// For a URL that was given without its option.
pub(super) fn url_option(line: &Line<'_>, value: &str) -> Option<String> {
    if value.starts_with("postgres://") || value.starts_with("postgresql://") {
        return Some("pass the database with --database-url URL".into());
    }
    let is_given = line.options.iter().any(|typed| typed.option.get_long() == Some("url"));
    let is_expected = is_url(value) && !is_given && find_option(line.command, "--url").is_some();
    is_expected.then(|| "pass the URL with --url URL".into())
}

/// For a value that seems to belong to the option before it.
pub(super) fn extra_value(option: &Arg, value: &str) -> Option<String> {
    let flag = option.get_long()?;
    if !option.get_action().takes_values() {
        let is_boolean = ["true", "false", "yes", "no"].contains(&value);
        return is_boolean.then(|| format!("--{flag} takes no value here; pass it alone, or omit it"));
    }
    if TEXT_VALUES.contains(&value_name(option)) || flag == "database-url" {
        return Some(format!("if the value of --{flag} contains spaces, put it in quotes"));
    }
    let is_repeatable = matches!(option.get_action(), ArgAction::Append);
    is_repeatable.then(|| format!("--{flag} takes one value; repeat --{flag} for each further one"))
}

/// For a missing name or id of something that exists.
pub(super) fn list_command(line: &Line<'_>, argument: &str) -> Option<String> {
    let is_new = ["add", "create"].contains(&line.command.get_name());
    let can_list = !is_new && ["NAME", "ID"].contains(&argument) && line.parent?.find_subcommand("list").is_some();
    can_list.then(|| format!("to find it, run {}", line.spell(1, "list")))
}

/// Finds a command by its name or the plural of its name.
fn find_noun<'a>(parent: &'a Command, word: &str) -> Option<&'a Command> {
    let singular = match word.strip_suffix("ies") {
        Some(stem) => format!("{stem}y"),
        None => word.strip_suffix('s').unwrap_or(word).to_owned(),
    };
    visible_children(parent).find(|child| [word, singular.as_str()].contains(&child.get_name()))
}

fn similar_verbs<'a>(noun: &'a Command, word: &'a str) -> impl Iterator<Item = &'a str> {
    let similar = SIMILAR_VERBS.iter().copied().find(|verbs| verbs.contains(&word)).unwrap_or_default();
    visible_children(noun).map(Command::get_name).filter(move |verb| *verb == word || similar.contains(verb))
}

fn has_option_below(command: &Command, flag: &str) -> bool {
    visible_children(command).any(|child| find_option(child, flag).is_some() || has_option_below(child, flag))
}

/// Begins with a space or a line break.
fn alternatives(commands: &[String]) -> String {
    if commands.len() <= INLINE_COMMANDS_MAX {
        format!(" {}", commands.join(" or "))
    } else {
        format!("\n    {}", commands.join("\n    "))
    }
}
