//! A warning about an operation that succeeded.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Message;

/// A side effect or a setting that may be unintended. In JSON it is only its text, as the command line spells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    pub code: WarningCode,
    pub message: Message,
}

/// The warnings that callers treat differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WarningCode {
    /// An endpoint's scope, which is a name or a glob, matches no repository.
    UnmatchedScope(String),
    /// A new list of exclusions or headers lacks one that was stored.
    DroppedEntry,
    /// An endpoint has its first URL, and a secret that may never have been shown.
    UnshownSecret,
    /// The second secret of a running rotation was replaced. An endpoint's owner sees this too.
    ReplacedSecret,
    /// No caller acts on it, or it was read from JSON.
    Other,
}

impl<T: Into<Message>> From<T> for Warning {
    fn from(message: T) -> Self {
        Self { code: WarningCode::Other, message: message.into() }
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.message.fmt(formatter)
    }
}

impl Serialize for Warning {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Warning {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}
