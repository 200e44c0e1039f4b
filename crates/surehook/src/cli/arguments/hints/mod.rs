//! Adds a hint to the parser's error for an ordinary mistake, and hides the credentials that the error would repeat.
//!
//! A hint never repeats a value that was typed, and never changes what parses.

mod expansion;
mod line;
mod rules;
mod table;
#[cfg(test)]
mod tests;

use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command};
use surehook_app::views::mask::{self, HIDDEN};

use self::line::Line;
use self::table::{ROWS, Trigger};

/// The options whose values can be credentials. If such a value is not quoted, the parser rejects a part of it.
const SECRET_OPTIONS: [&str; 2] = ["secret", "header"];

/// Improves a usage error. `words` are the arguments after the program's name, and were typed in `directory`.
pub(crate) fn add(mut error: clap::Error, root: Command, words: &[String], directory: &Path) -> clap::Error {
    let Some(mistake) = Mistake::of(&error) else { return error };
    let mut root = root.disable_help_subcommand(true);
    root.build();
    let line = Line::read(&root, words);
    hide_credentials(&mut error, &mistake, &line);

    // The parser's advice to pass an unknown option as a value, after `--`, is almost never what was meant.
    let mut tips = match error.remove(ContextKind::Suggested) {
        Some(ContextValue::StyledStrs(tips)) => tips,
        _ => Vec::new(),
    };
    tips.retain(|tip| !tip.to_string().starts_with("to pass "));

    if let Some(hint) = certain_hint(&mistake, &line, directory) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedValue);
        // The parser has put the option that it suggests into the usage line.
        if error.remove(ContextKind::SuggestedArg).is_some() {
            error.insert(ContextKind::Usage, ContextValue::StyledStr(line.command.clone().render_usage()));
        }
        tips = vec![hint.into()];
    } else if tips.is_empty() {
        tips.extend(possible_hint(&mistake, &line, &error).map(Into::into));
    }
    // An empty list would be printed as an empty line.
    if !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
    error
}

/// Warns if a command line that has parsed seems to contain a pattern that the shell has expanded.
pub(crate) fn warn_of_expansion(matches: &ArgMatches) {
    if let Some(warning) = expansion::one_file(matches, Path::new(".")) {
        crate::cli::output::warn(&warning);
    }
}

/// What the parser has rejected. An argument is named as `--flag`, or by its placeholder if it is positional.
enum Mistake {
    UnknownCommand(String),
    UnknownOption(String),
    StrayValue(String),
    InvalidValue { argument: String, value: String },
    MissingArguments(Vec<String>),
}

impl Mistake {
    fn of(error: &clap::Error) -> Option<Self> {
        let text = |kind| error.get(kind).map(ToString::to_string);
        match error.kind() {
            ErrorKind::InvalidSubcommand => text(ContextKind::InvalidSubcommand).map(Self::UnknownCommand),
            // After an option of `receive`, the parser takes a stray value for a command.
            ErrorKind::ArgumentConflict => text(ContextKind::InvalidSubcommand).map(Self::StrayValue),
            ErrorKind::UnknownArgument => {
                let word = text(ContextKind::InvalidArg)?;
                Some(if word.starts_with('-') { Self::UnknownOption(word) } else { Self::StrayValue(word) })
            }
            ErrorKind::InvalidValue | ErrorKind::ValueValidation => Some(Self::InvalidValue {
                argument: argument_name(&text(ContextKind::InvalidArg)?),
                value: text(ContextKind::InvalidValue).filter(|value| !value.is_empty())?,
            }),
            ErrorKind::MissingRequiredArgument => match error.get(ContextKind::InvalidArg)? {
                ContextValue::Strings(all) => {
                    Some(Self::MissingArguments(all.iter().map(|usage| argument_name(usage)).collect()))
                }
                _ => None,
            },
            _ => None,
        }
    }

    fn matches(&self, trigger: Trigger) -> bool {
        match (self, trigger) {
            (Self::UnknownCommand(word), Trigger::Command(words))
            | (Self::UnknownOption(word), Trigger::Flag(words)) => words.contains(&word.as_str()),
            (Self::StrayValue(_), Trigger::Stray) => true,
            (Self::InvalidValue { argument, value }, Trigger::Invalid(name, values)) => {
                argument == name && (values.is_empty() || values.contains(&value.as_str()))
            }
            (Self::MissingArguments(arguments), Trigger::Missing(name)) => arguments.iter().any(|known| known == name),
            _ => false,
        }
    }
}

/// Turns `--log <FORMAT>` into `--log`, and `<ID>` into `ID`.
fn argument_name(usage: &str) -> String {
    usage.split(' ').next().unwrap_or_default().trim_matches(['<', '>', '[', ']']).to_owned()
}

/// A hint that replaces the parser's suggestions, which only compare spellings.
fn certain_hint(mistake: &Mistake, line: &Line<'_>, directory: &Path) -> Option<String> {
    let row = || {
        let path = line.path.join(" ");
        let applies = |commands: &[&str]| commands.is_empty() || commands.contains(&path.as_str());
        let (.., hint) = ROWS.iter().find(|(commands, trigger, _)| applies(commands) && mistake.matches(*trigger))?;
        Some((*hint).to_owned())
    };
    match mistake {
        // This is an error of `surehook help WORD`.
        Mistake::UnknownCommand(word) if line.unplaced != Some(word.as_str()) => None,
        Mistake::UnknownCommand(word) => row().or_else(|| rules::other_command(line, word)),
        Mistake::UnknownOption(flag) => row().or_else(|| rules::other_form(line, flag)),
        Mistake::StrayValue(value) => expansion::several_files(line, directory)
            .or_else(|| rules::url_option(line, value))
            .or_else(|| rules::extra_value(line.last_option?, value))
            .or_else(row),
        Mistake::InvalidValue { .. } => row(),
        Mistake::MissingArguments(arguments) => {
            let url = line.values.iter().find_map(|value| rules::url_option(line, value));
            let url = url.map(|hint| format!("the first value is a name; {hint}"));
            url.or_else(row).or_else(|| rules::list_command(line, arguments.first()?))
        }
    }
}

/// A hint that leaves the parser's suggestions in place, because the mistake may be a misspelling.
fn possible_hint(mistake: &Mistake, line: &Line<'_>, error: &clap::Error) -> Option<String> {
    match mistake {
        Mistake::UnknownCommand(_) if error.get(ContextKind::SuggestedSubcommand).is_none() => {
            rules::all_commands(line)
        }
        Mistake::UnknownOption(flag) => rules::other_owner(line, flag),
        _ => None,
    }
}

fn hide_credentials(error: &mut clap::Error, mistake: &Mistake, line: &Line<'_>) {
    let is_secret = |flag: &str| SECRET_OPTIONS.contains(&flag.trim_start_matches('-'));
    let (typed, is_part_of_secret) = match mistake {
        Mistake::UnknownCommand(word) | Mistake::StrayValue(word) => {
            // The first words of an unquoted value may have been taken for the command's positional arguments.
            let latest = line.options.last().and_then(|typed| typed.option.get_long());
            let follows_secret = latest.is_some_and(is_secret) && line.unplaced.is_some();
            // An unquoted --database-url can have the form `host=db password=PASSWORD`.
            (word, follows_secret || word.contains("password="))
        }
        Mistake::InvalidValue { argument, value } => (value, is_secret(argument)),
        // A private key in place of its file begins with hyphens.
        Mistake::UnknownOption(word) if word.starts_with("-----BEGIN") => (word, true),
        Mistake::UnknownOption(_) | Mistake::MissingArguments(_) => return,
    };
    let shown = if is_part_of_secret { HIDDEN.to_owned() } else { mask::argument(typed) };
    for kind in [ContextKind::InvalidSubcommand, ContextKind::InvalidArg, ContextKind::InvalidValue] {
        if matches!(error.get(kind), Some(ContextValue::String(text)) if text == typed) {
            error.insert(kind, ContextValue::String(shown.clone()));
        }
    }
}
