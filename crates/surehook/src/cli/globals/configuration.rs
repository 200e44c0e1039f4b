//! The effective settings of a command, with the origin of each.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use clap::ArgMatches;
use clap::parser::ValueSource;
use serde::Serialize;
use surehook_core::config::SYSTEM_FILE;
use surehook_core::config::document::Document;
use surehook_core::config::file::Config;
use surehook_core::config::network::DEFAULT_LISTEN;
use surehook_core::manual;

use crate::cli::output::CliError;

/// The master key that applies without `master_key_file`, if it is beside the configuration file.
pub(crate) const DEFAULT_KEY: &str = "default-master.key";
/// The key that the guide of release 0.4.0 created. It is no default, because an upgrade must not start to encrypt
/// secrets that other workers could then not read.
const FORMER_KEY: &str = "master.key";

/// The effective settings of a command and their sources.
#[derive(Clone, Debug, Default)]
pub(crate) struct Configuration {
    pub(crate) settings: Box<Config>,
    pub(crate) file: Selection,
    /// The settings that a flag or variable supplied.
    pub(crate) overrides: BTreeMap<&'static str, Source>,
    /// The source of each option, by field name. Empty if another program parsed the command line.
    options: BTreeMap<String, ValueSource>,
    /// The value of `demo --listen`.
    pub(crate) demo_listen: Option<SocketAddr>,
}

/// The origin of a setting's value.
#[derive(Clone, Debug, Serialize, strum::Display)]
#[serde(tag = "source", rename_all = "lowercase")]
pub(crate) enum Source {
    #[strum(to_string = "{name}")]
    Flag { name: String },
    #[strum(to_string = "{name}")]
    Environment { name: String },
    #[strum(to_string = "file, line {line}")]
    File { line: usize },
    #[strum(to_string = "default")]
    Default,
}

/// The file that applies to a command.
#[derive(Clone, Debug, Default)]
pub(crate) enum Selection {
    #[default]
    None,
    Named(Document),
    System(Document),
    /// The system file exists, but is ignored for this reason.
    Ignored(&'static str),
}

impl Selection {
    pub(crate) fn document(&self) -> Option<&Document> {
        match self {
            Self::Named(document) | Self::System(document) => Some(document),
            Self::None | Self::Ignored(_) => None,
        }
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Named(document) | Self::System(document) => write!(f, "{}", document.path.display()),
            Self::Ignored(reason) => write!(f, "none ({SYSTEM_FILE} is ignored, because {reason})"),
        }
    }
}

/// The path of this file in the configuration file's directory, if it exists.
pub(crate) fn key_beside(file: &Selection, name: &str) -> Option<String> {
    let path = file.document().filter(|document| document.path.is_file())?.path.with_file_name(name);
    path.symlink_metadata().is_ok().then(|| path.display().to_string())
}

impl Configuration {
    /// A master key that was created beside the configuration file, although none is in use.
    pub(crate) fn unused_key(&self) -> Option<String> {
        key_beside(&self.file, FORMER_KEY).filter(|_| self.settings.master_key_file.is_empty())
    }

    /// Records whether each option was typed, which its value does not show.
    pub(crate) fn record_options(&mut self, matches: &ArgMatches) {
        for matches in std::iter::once(matches).chain(matches.subcommand_matches("serve")) {
            let source = |id: &clap::Id| Some((id.to_string(), matches.value_source(id.as_str())?));
            self.options.extend(matches.ids().filter_map(source));
        }
        let add = matches.subcommand_matches("endpoint").and_then(|endpoint| endpoint.subcommand_matches("add"));
        self.options.extend(add.and_then(|add| Some(("secret".to_owned(), add.value_source("secret")?))));
        self.demo_listen = matches.subcommand_matches("demo").and_then(|demo| demo.get_one("listen")).copied();
    }

    /// The address of `serve`, given the value of its `--listen` option.
    pub(crate) fn listen_address(&self, option: SocketAddr) -> Result<SocketAddr, CliError> {
        if self.options.get("listen") == Some(&ValueSource::CommandLine) || option.to_string() != DEFAULT_LISTEN {
            return Ok(option);
        }
        self.settings.http.address().map_err(invalid)
    }

    pub(crate) fn is_from_environment(&self, option: &str) -> bool {
        self.options.get(option) == Some(&ValueSource::EnvVariable)
    }

    pub(crate) fn source(&self, key: &str) -> Source {
        let in_file = || Some(Source::File { line: self.file.document()?.line_of(key)? });
        self.overrides.get(key).cloned().or_else(in_file).unwrap_or(Source::Default)
    }

    pub(crate) fn record_override(&mut self, key: &'static str, option: &str) {
        let source = if self.is_from_environment(option) {
            Source::Environment { name: format!("SUREHOOK_{}", option.to_ascii_uppercase()) }
        } else {
            Source::Flag { name: format!("--{}", option.replace('_', "-")) }
        };
        self.overrides.insert(key, source);
    }
}

pub(crate) fn invalid(reason: String) -> CliError {
    CliError::new(format!("Invalid {reason}."), format!("See {}.", manual::page("docs/reference/configuration.md")))
}
