//! Lets every command take a unique prefix in place of an id, and a revision in place of a commit id.
//!
//! The parsed commands hold whole ids, and a prefix can be resolved only once the options that locate the database are
//! known. A command line with a prefix is therefore parsed twice: first with a placeholder, then with the id found.

use clap::{ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use surehook_app::lookup::ids::{DIGITS_MIN, Kind, Prefix};
use surehook_app::{AppError, ErrorKind};
use uuid::Uuid;

use super::installation::select_installation;
use crate::cli::arguments::revisions::resolve_revision;
use crate::cli::arguments::values::parse_id;
use crate::cli::client::with_client;
use crate::cli::commands::Cli;
use crate::cli::commands::check::delivery::{DeliveryCommand, only_delivery_of};
use crate::cli::globals::Globals;
use crate::cli::output::CliError;

/// The arguments that hold an id, by field name. No command has more than one.
const ARGUMENTS: [(&str, Kind); 5] = [
    ("delivery_id", Kind::Delivery),
    ("event", Kind::Event),
    ("event_id", Kind::Event),
    ("job_id", Kind::Job),
    ("token_id", Kind::Token),
];

/// An id that was given as a prefix.
pub(super) struct Abbreviated {
    kind: Kind,
    text: String,
}

/// Parses the arguments of this process, and exits on a usage error. If a prefix is returned, the command holds a
/// placeholder and must be replaced by the result of [`Abbreviated::expand`].
pub(super) fn parse() -> (Cli, Option<Abbreviated>) {
    let (cli, matches) = parse_with(Uuid::nil());
    crate::cli::output::suggestions::remember(&matches, Cli::command);
    crate::cli::arguments::hints::warn_of_expansion(&matches);
    (cli, Abbreviated::find(&matches))
}

impl Abbreviated {
    /// Returns `None` if `text` is a whole id.
    fn new(kind: Kind, text: &str) -> Option<Self> {
        parse_id(text).is_err().then(|| Self { kind, text: text.to_owned() })
    }

    /// Parses the command line again with the whole id. For `delivery explain` and `redeliver`, text that matches no id
    /// is a revision.
    pub(super) async fn expand(&self, globals: &Globals) -> Result<Cli, CliError> {
        let found = with_client(globals, async |client| Ok(client.resolve_id(self.kind, &self.text).await)).await?;
        let mut cli = parse_with(*found.as_ref().unwrap_or(&Uuid::nil())).0;
        match (found, &mut cli.command) {
            (Err(error), crate::cli::commands::Command::Delivery(DeliveryCommand::Explain { commit, .. })) => {
                *commit = Some(self.commit(error).await?);
            }
            (Err(error), crate::cli::commands::Command::Delivery(DeliveryCommand::Redeliver { delivery_id, .. })) => {
                let commit = self.commit(error).await?;
                *delivery_id =
                    with_client(globals, async |client| Box::pin(only_delivery_of(client, &commit)).await).await?;
            }
            (Err(error), _) => return Err(error.into()),
            (Ok(_), _) => {}
        }
        Ok(cli)
    }

    /// The commit that the text names, given the error of its lookup as an id.
    async fn commit(&self, error: AppError) -> Result<String, CliError> {
        let is_prefix = Prefix::parse(&self.text).is_some();
        if is_prefix && error.kind != ErrorKind::NotFound {
            return Err(error.into());
        }
        match resolve_revision(&self.text).await {
            Some(commit) => Ok(commit),
            None if is_prefix => Err(error.into()),
            None => Err(CliError::new(
                format!("{} is neither a delivery id nor a commit in the current directory.", self.text),
                "Run the command in a clone, or find the id with: surehook delivery list",
            )),
        }
    }

    fn find(matches: &ArgMatches) -> Option<Self> {
        let leaf = std::iter::successors(Some(matches), |matches| Some(matches.subcommand()?.1)).last()?;
        ARGUMENTS.iter().find_map(|(name, kind)| {
            leaf.try_get_one::<Uuid>(name).ok()??;
            let kind = match (matches.subcommand_name(), kind) {
                (Some("dlq"), Kind::Delivery) => Kind::DeadLetter,
                _ => *kind,
            };
            Self::new(kind, leaf.get_raw(name)?.next()?.to_str()?)
        })
    }
}

fn parse_with(resolved: Uuid) -> (Cli, ArgMatches) {
    let matches = crate::cli::arguments::help::matches_or_exit(|| accepting_prefixes(Cli::command(), resolved));
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if let Err(message) = select_installation(&mut cli, &matches) {
        Cli::command().error(clap::error::ErrorKind::ArgumentConflict, message).exit();
    }
    cli.globals.configuration.record_options(&matches);
    (cli, matches)
}

fn accepting_prefixes(command: Command, resolved: Uuid) -> Command {
    let takes_revision = matches!(command.get_name(), "explain" | "redeliver");
    let parser = move |text: &str| {
        let needs_lookup = Prefix::parse(text).is_some() || (takes_revision && !text.is_empty());
        let id = parse_id(text).ok().or(needs_lookup.then_some(resolved));
        id.ok_or_else(|| format!("expected an id as lists show it, or at least its first {DIGITS_MIN} digits"))
    };
    command.mut_subcommands(|command| accepting_prefixes(command, resolved)).mut_args(|argument| {
        let is_id = argument.get_value_parser().type_id() == std::any::TypeId::of::<Uuid>()
            && ARGUMENTS.iter().any(|(name, _)| argument.get_id() == name);
        if is_id { argument.value_parser(parser) } else { argument }
    })
}
