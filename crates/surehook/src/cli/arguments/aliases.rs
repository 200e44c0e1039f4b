//! Lets a verb stand for its synonym in every command.

use clap::Command;

const SYNONYMS: [[&str; 2]; 2] = [["create", "add"], ["delete", "remove"]];

/// Adds the aliases below `command`. If it has commands for both verbs of a pair, each keeps its own meaning.
pub(crate) fn add(mut command: Command) -> Command {
    for [first, second] in SYNONYMS {
        for (verb, synonym) in [(first, second), (second, first)] {
            if command.find_subcommand(synonym).is_none() {
                command = command
                    .mut_subcommands(|child| if child.get_name() == verb { child.alias(synonym) } else { child });
            }
        }
    }
    command.mut_subcommands(add)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::commands::Cli;

    fn selected<'a>(parent: &'a Command, verb: &str) -> Option<&'a str> {
        parent.find_subcommand(verb).map(Command::get_name)
    }

    #[test]
    fn both_verbs_of_a_pair_work_throughout_the_tree() {
        let root = Cli::command();
        let mut parents = vec![&root];
        while let Some(parent) = parents.pop() {
            for [first, second] in SYNONYMS {
                assert_eq!(selected(parent, first), selected(parent, second), "{}", parent.get_name());
            }
            parents.extend(parent.get_subcommands());
        }
        for (noun, typed, verb) in [
            ("endpoint", "create", "add"),
            ("endpoint", "delete", "remove"),
            ("repo", "add", "create"),
            ("repo", "remove", "delete"),
        ] {
            assert_eq!(selected(root.find_subcommand(noun).unwrap(), typed), Some(verb));
        }
    }

    #[test]
    fn two_commands_of_a_pair_keep_their_meanings() {
        let command = add(Command::new("noun").subcommands(["create", "add"].map(Command::new)));
        assert_eq!(selected(&command, "create"), Some("create"));
        assert_eq!(selected(&command, "add"), Some("add"));
    }
}
