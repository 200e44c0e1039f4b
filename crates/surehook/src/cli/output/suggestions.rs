//! Makes suggested commands run as printed.
//!
//! Messages name commands as `surehook NOUN VERB …`. On output, `surehook` is replaced by the program as it was invoked,
//! followed by the typed options that select the installation. Options from the environment apply without that.

use std::sync::OnceLock;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use surehook_app::wording::shell_quote;
use surehook_runtime::ConnectionSettings;

const PROGRAM: &str = "surehook ";
const OPTIONS: [&str; 7] = ["config", "data", "database_url", "pooler", "schema", "server", "server_token_file"];
const PASSWORD_NOTE: &str = "(The database password is left out. Provide it in PGPASSWORD or ~/.pgpass.)";

static INVOCATION: OnceLock<Invocation> = OnceLock::new();

/// Records the command line of this process. `parser` is called only if a message names a command.
pub(crate) fn remember(matches: &ArgMatches, parser: fn() -> Command) {
    let program = std::env::args_os().next().and_then(|program| program.into_string().ok());
    INVOCATION.get_or_init(|| Invocation::new(program.as_deref().unwrap_or("surehook"), matches, parser));
}

/// Completes a single command.
pub(crate) fn command(command: &str) -> String {
    INVOCATION.get().map_or_else(|| command.to_owned(), |invocation| invocation.complete(command))
}

/// Completes every command in a message, and adds a line if they need a password.
pub(crate) fn complete(message: &str) -> String {
    let completed = command(message);
    let needs_password = completed != message && INVOCATION.get().is_some_and(|invocation| invocation.omits_password);
    if needs_password { format!("{completed}\n{PASSWORD_NOTE}") } else { completed }
}

struct Invocation {
    program: String,
    /// Flags with their quoted values.
    options: Vec<(String, String)>,
    omits_password: bool,
    is_receiver: bool,
    parser: fn() -> Command,
}

impl Invocation {
    fn new(program: &str, matches: &ArgMatches, parser: fn() -> Command) -> Self {
        let mut options = Vec::new();
        let mut omits_password = false;
        for id in OPTIONS.into_iter().filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine)) {
            let mut value: String =
                matches.get_raw(id).into_iter().flatten().map(|raw| raw.to_string_lossy()).collect();
            if id == "database_url" {
                // A malformed URL may hold a password anywhere.
                let Ok(public) = ConnectionSettings::without_secrets(&value) else { continue };
                (value, omits_password) = public;
            }
            options.push((format!("--{} ", id.replace('_', "-")), shell_quote(&value)));
        }
        let is_receiver = matches.subcommand_name() == Some("receive");
        Self { program: shell_quote(program), options, omits_password, is_receiver, parser }
    }

    fn complete(&self, message: &str) -> String {
        if !message.contains(PROGRAM) {
            return message.to_owned();
        }
        let commands = (self.parser)();
        let mut parts = message.split(PROGRAM);
        let mut completed = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let starts_word = completed.chars().next_back().is_none_or(|c| c.is_whitespace() || "`(".contains(c));
            let arguments = part.split(['\n', '`']).next().unwrap_or_default();
            if starts_word && is_command(&commands, arguments) {
                completed += &self.prefix(arguments);
            } else {
                completed += PROGRAM;
            }
            completed += part;
        }
        completed
    }

    fn prefix(&self, arguments: &str) -> String {
        // The receiver shares the data directory with the server, but not the database.
        let is_same_database = arguments.starts_with("receive") == self.is_receiver;
        let applies = |flag: &str| (is_same_database || flag == "--data ") && !arguments.contains(flag);
        let options = self.options.iter().filter(|(flag, _)| applies(flag));
        options.fold(format!("{} ", self.program), |prefix, (flag, value)| format!("{prefix}{flag}{value} "))
    }
}

/// Distinguishes `surehook endpoint list` from prose such as "a surehook endpoint is".
fn is_command(commands: &Command, arguments: &str) -> bool {
    let mut words = arguments.split([' ', '.', ',', ';', ')']);
    words.next().and_then(|noun| commands.find_subcommand(noun)).is_some_and(|noun| {
        !noun.is_subcommand_required_set() || words.next().is_some_and(|verb| noun.find_subcommand(verb).is_some())
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::commands::Cli;

    #[test]
    fn commands_get_the_typed_options_and_prose_is_unchanged() {
        let typed = ["surehook", "--data", "/a b", "dlq", "list", "--database-url", "postgres://u:secret@db"];
        let invocation = Invocation::new("bin/surehook", &Cli::command().get_matches_from(typed), Cli::command);
        assert!(invocation.omits_password);
        for (message, completed) in [
            ("See: surehook job list", "See: bin/surehook --data '/a b' --database-url 'host=db user=u' job list"),
            ("`surehook receive list`", "`bin/surehook --data '/a b' receive list`"),
            ("surehook worker --database-url X", "bin/surehook --data '/a b' worker --database-url X"),
        ] {
            assert_eq!(invocation.complete(message), completed);
        }
        let prose = "surehook hosts it; a surehook endpoint is /usr/bin/surehook doctor";
        assert_eq!(invocation.complete(prose), prose);
    }
}
