//! The text of errors and warnings, which refers to settings as values so that each interface can spell them.
//!
//! No code inspects the resulting text. To act on an error or a warning, use its code, its cause and its setting.

mod setting;
#[cfg(test)]
mod tests;
mod warning;

use std::fmt;

pub use self::setting::Setting;
pub use self::warning::{Warning, WarningCode};
use super::alerts::problem::Cause;

/// Builds a [`Message`] from text, settings, parts and other messages.
#[macro_export]
macro_rules! message {
    ($($piece:expr),+ $(,)?) => {
        $crate::model::message::Message::default()$(.then($piece))+
    };
}

/// A place where people enter settings and read messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface {
    /// Also the API, whose messages `--server` prints unchanged.
    CommandLine,
    Manifest,
    Dashboard,
}

/// Text for people. `Display` spells it for the command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    parts: Vec<Part>,
    setting: Option<Setting>,
    cause: Cause,
}

/// A piece of a message. The examples are for the command line, a manifest and the dashboard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    Text(String),
    /// `--allow-range`, `allowed_ranges`, `“Allowed ranges”`.
    Name(Setting),
    /// Labels a stored value, whose unit can differ from the flag's: `timeout_ms`, `timeout_ms`, `Timeout in milliseconds`.
    Heading(Setting),
    /// `--allow-private`, `allow_private = true`, `“Allow private addresses”`.
    Enabled(Setting),
    /// `--format slack`, `format = "slack"`, `slack in “Payload format”`.
    Value(Setting, String),
    /// `--tag 'v*'`, `tags = ["v*"]`, `'v*' in “Tags”`.
    List(Setting, Vec<String>),
    /// Another program's raw response, in parentheses. The dashboard's forms leave it out.
    Evidence(String),
    /// Advice that is a different action outside the command line.
    Either {
        command_line: Message,
        elsewhere: Message,
    },
}

impl Message {
    /// One wording for the command line, and another for manifests and the dashboard.
    pub fn either(command_line: impl Into<Self>, elsewhere: impl Into<Self>) -> Self {
        Part::Either { command_line: command_line.into(), elsewhere: elsewhere.into() }.into()
    }

    /// Text that manifests and the dashboard leave out.
    pub fn command_line_only(text: impl Into<Self>) -> Self {
        Self::either(text, Self::default())
    }

    /// Explains that the setting `allow_private` of a remote or forge connection is off.
    pub fn needs_allow_private(problem: impl Into<Self>, subject: &str) -> Self {
        let value = Self::command_line_only(" true");
        message![problem, format!("; the {subject} needs "), Part::Enabled(Setting::AllowPrivate), value]
            .about(Setting::Url)
            .because(Cause::PrivateAddress)
    }

    /// Appends a piece. The first piece that is about a setting determines the setting of the whole message, and
    /// likewise for the cause.
    pub fn then(mut self, piece: impl Into<Self>) -> Self {
        let piece = piece.into();
        self.parts.extend(piece.parts);
        self.setting = self.setting.or(piece.setting);
        self.cause = self.cause.or(piece.cause);
        self
    }

    /// Records the setting that is at fault.
    pub fn about(self, setting: Setting) -> Self {
        Self { setting: Some(setting), ..self }
    }

    /// The setting that is at fault, if it is known.
    pub fn setting(&self) -> Option<Setting> {
        self.setting
    }

    /// Records the cause of the failure that the message describes.
    pub fn because(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }

    pub fn cause(&self) -> Cause {
        self.cause
    }

    /// Whether the message asks to turn this setting on.
    pub fn asks_to_enable(&self, setting: Setting) -> bool {
        self.parts.contains(&Part::Enabled(setting))
    }

    pub fn spell(&self, interface: Interface) -> String {
        self.parts.iter().map(|part| part.spell(interface)).collect()
    }
}

impl Part {
    fn spell(&self, interface: Interface) -> String {
        use Interface::{CommandLine, Dashboard, Manifest};

        match (self, interface) {
            (Self::Text(text), _) => text.clone(),
            (Self::Heading(setting), CommandLine | Manifest) => setting.key().to_owned(),
            (Self::Heading(setting), Dashboard) => setting.label().unwrap_or(setting.key()).to_owned(),
            (Self::Enabled(setting), Manifest) => format!("{} = true", setting.key()),
            (Self::Name(setting) | Self::Enabled(setting), _) => setting.spell(interface),
            (Self::Value(setting, value), CommandLine) => format!("{} {value}", setting.flag()),
            (Self::Value(setting, value), Manifest) => format!("{} = {}", setting.key(), toml_string(value)),
            (Self::Value(setting, value), Dashboard) => format!("{value} in {}", setting.spell(Dashboard)),
            (Self::List(setting, items), CommandLine) => {
                Vec::from_iter(items.iter().map(|item| format!("{} '{item}'", setting.flag()))).join(" ")
            }
            (Self::List(setting, items), Manifest) => {
                let items = Vec::from_iter(items.iter().map(|item| toml_string(item)));
                format!("{} = [{}]", setting.key(), items.join(", "))
            }
            (Self::List(setting, items), Dashboard) => {
                let items = Vec::from_iter(items.iter().map(|item| format!("'{item}'")));
                format!("{} in {}", items.join(" and "), setting.spell(Dashboard))
            }
            (Self::Evidence(text), CommandLine | Manifest) => format!(" ({text})"),
            (Self::Evidence(_), Dashboard) => String::new(),
            (Self::Either { command_line, .. }, CommandLine) => command_line.spell(interface),
            (Self::Either { elsewhere, .. }, Manifest | Dashboard) => elsewhere.spell(interface),
        }
    }
}

/// JSON's escapes are valid in TOML.
fn toml_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

impl fmt::Display for Message {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.spell(Interface::CommandLine))
    }
}

impl std::error::Error for Message {}

impl From<Part> for Message {
    fn from(part: Part) -> Self {
        Self { parts: vec![part], ..Self::default() }
    }
}

impl From<Setting> for Message {
    fn from(setting: Setting) -> Self {
        Part::Name(setting).into()
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Part::Text(text).into()
    }
}

impl From<&String> for Message {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

/// The stored messages that the program acts on. The names are stored, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ReasonCode {
    /// The repository is held because its capture crashes the process. Confirming it retries the capture.
    CaptureSuspended,
    /// A poll cannot lock the mirror. Another server then takes the repository.
    MirrorLocked,
}

impl ReasonCode {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
