//! Reads a rejected command line as far as the parser did. The parser's error names a word, but not its place.

use clap::{Arg, Command};

/// The part of a command line before the first word that has no place in it.
pub(super) struct Line<'a> {
    pub(super) command: &'a Command,
    pub(super) parent: Option<&'a Command>,
    /// The names of the commands after `surehook`.
    pub(super) path: Vec<&'a str>,
    /// The values of the command's positional arguments.
    pub(super) values: Vec<&'a str>,
    /// The options that were typed, each with its value and the word after that.
    pub(super) options: Vec<TypedOption<'a>>,
    /// The word at which reading stopped, unless it is an option.
    pub(super) unplaced: Option<&'a str>,
    /// The option directly before that word.
    pub(super) last_option: Option<&'a Arg>,
    /// The words after that word.
    pub(super) rest: &'a [String],
}

pub(super) struct TypedOption<'a> {
    pub(super) option: &'a Arg,
    pub(super) value: Option<&'a str>,
    pub(super) next_word: Option<&'a str>,
}

impl<'a> Line<'a> {
    /// `root` must be built, so that every command has the global options. `words` excludes the program's name.
    pub(super) fn read(root: &'a Command, words: &'a [String]) -> Self {
        let mut line = Self {
            command: root,
            parent: None,
            path: Vec::new(),
            values: Vec::new(),
            options: Vec::new(),
            unplaced: None,
            last_option: None,
            rest: words,
        };
        while let Some(word) = line.take_word() {
            if word.starts_with('-') && word.len() > 1 {
                let (flag, attached) = word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
                let Some(option) = find_option(line.command, flag) else { break };
                line.take_option(option, attached);
            } else if let Some(child) = line.command.find_subcommand(word) {
                line.parent = Some(line.command);
                line.command = child;
                line.path.push(child.get_name());
                line.last_option = None;
            } else if line.values.len() < line.command.get_positionals().count() {
                line.values.push(word);
                line.last_option = None;
            } else {
                line.unplaced = Some(word);
                break;
            }
        }
        line
    }

    /// The command as a hint writes it, with `verb` in place of the last `levels_up` names.
    pub(super) fn spell(&self, levels_up: usize, verb: &str) -> String {
        let names = &self.path[..self.path.len().saturating_sub(levels_up)];
        format!("`{}`", [&["surehook"], names, &[verb]].concat().join(" "))
    }

    fn take_word(&mut self) -> Option<&'a str> {
        let (word, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(word)
    }

    fn take_option(&mut self, option: &'a Arg, attached: Option<&'a str>) {
        let has_separate_value = attached.is_none()
            && option.get_action().takes_values()
            && self.rest.first().is_some_and(|next| !next.starts_with('-') || next == "-");
        let value = if has_separate_value { self.take_word() } else { attached };
        self.options.push(TypedOption { option, value, next_word: self.rest.first().map(String::as_str) });
        self.last_option = Some(option);
    }
}

/// Finds an option by `--long`, `--alias` or `-s`.
pub(super) fn find_option<'a>(command: &'a Command, flag: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|option| match flag.strip_prefix("--") {
        Some(name) => option.get_long() == Some(name) || option.get_all_aliases().unwrap_or_default().contains(&name),
        None => option.get_short().is_some_and(|short| flag == format!("-{short}")),
    })
}

/// The placeholder for an argument's value in the help, such as `REPO`.
pub(super) fn value_name(argument: &Arg) -> &str {
    argument.get_value_names().and_then(<[_]>::first).map_or("", |name| name.as_str())
}

pub(super) fn visible_children(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|child| !child.is_hide_set())
}
