//! Parses a manifest into entries that remember their lines. Errors never quote a value, which may be a secret.

use std::collections::BTreeMap;

use serde_json::Value;
use surehook_core::model::message::{Interface, Setting};
use toml::de::{DeTable, DeValue};

use super::values::{HEADER_PREFIX, SECRET_KEYS, Values, closest};
use super::{Kind, MANIFEST_BYTES_MAX, Problems, size};
use crate::views::mask::HIDDEN;
use crate::{AppError, ErrorCode};

/// Shorter values would also match ordinary words of a message.
const SCRUBBED_BYTES_MIN: usize = 8;

/// These give access to the installation, or are other secrets of surehook itself. Even a dry run sends a referenced
/// token to the URL beside it.
const REFUSED_VARIABLES: [&str; 5] =
    ["SUREHOOK_TOKEN", "SUREHOOK_DATABASE_URL", "SUREHOOK_PROXY", "SUREHOOK_HEARTBEAT_URL", "PGPASSWORD"];

/// One table of a manifest, such as `[endpoints.ci]`.
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) values: Values,
    /// The settings whose values the client supplies.
    pub(super) references: BTreeMap<String, Reference>,
    pub(super) line: usize,
    lines: BTreeMap<String, usize>,
}

/// A value that is kept outside the manifest.
#[derive(Clone)]
pub struct Reference {
    pub source: Source,
    /// Whether an unset variable means the stored value.
    pub(crate) keep: bool,
    pub line: usize,
}

/// The place of a referenced value.
#[derive(Clone)]
pub enum Source {
    File(String),
    Env(String),
}

impl Source {
    /// Its key in the `references` of a request.
    pub fn id(&self) -> String {
        match self {
            Self::File(path) => format!("file:{path}"),
            Self::Env(name) => format!("env:{name}"),
        }
    }
}

/// The references that a client must resolve. Fails if the manifest is malformed.
pub fn references(text: &str) -> Result<Vec<Reference>, AppError> {
    Ok(parse(text)?.into_iter().flat_map(|entry| entry.references.into_values()).collect())
}

/// The entries, in the order in which they can be created.
pub(super) fn parse(text: &str) -> Result<Vec<Entry>, AppError> {
    if text.len() > MANIFEST_BYTES_MAX {
        return Err(AppError::invalid(format!("The manifest is larger than {MANIFEST_BYTES_MAX} bytes."))
            .hint("Move its templates and certificates to files, or split it."));
    }
    size::check(text)?;
    // Multi-line strings would otherwise keep the line endings of a Windows checkout.
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    // A command that failed may have left this. Even the export of an empty installation has comments.
    if text.trim().is_empty() {
        return Err(
            AppError::invalid("The manifest is empty.").hint("Check the file, or the command that produced it.")
        );
    }
    let line_ends = text.match_indices('\n').map(|(offset, _)| offset).collect();
    let mut parser = Parser { text: &text, line_ends, problems: Problems::default() };
    let root = DeTable::parse(&text)
        .map_err(|error| AppError::invalid(parser.syntax_error(&error)).code(ErrorCode::InvalidManifest))?;
    let mut entries = Vec::new();
    for (section, tables) in root.get_ref() {
        entries.extend(parser.section(section.get_ref(), section.span().start, tables.get_ref()));
    }
    entries.sort_by_key(|entry| (entry.kind, entry.line));
    let mut first_lines = BTreeMap::new();
    for entry in &entries {
        // Hosted and followed repositories share their names.
        let kind = if entry.kind.is_repository() { Kind::Repository } else { entry.kind };
        if let Some(first_line) = first_lines.insert((kind, entry.name.clone()), entry.line) {
            let problem = format!("The name is already used at line {first_line}.");
            parser.problems.add(entry.line, format!("{}: {problem}", entry.subject()));
        }
    }
    parser.problems.into_result(entries)
}

struct Parser<'a> {
    text: &'a str,
    /// The offset of each line feed.
    line_ends: Vec<usize>,
    problems: Problems,
}

impl Parser<'_> {
    fn line_at(&self, offset: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < offset)
    }

    fn syntax_error(&self, error: &toml::de::Error) -> String {
        let line = self.line_at(error.span().map_or(0, |span| span.start));
        let source = self.text.lines().nth(line - 1).unwrap_or_default();
        let cause = if source.contains(['“', '”', '‘', '’']) {
            " Replace the typographic quotes with straight ones."
        } else if source.contains(|c: char| c == '\u{feff}' || (c.is_whitespace() && !c.is_ascii())) {
            " Remove the non-breaking or invisible space."
        } else if source.starts_with("```") {
            " Remove the Markdown fence."
        } else if source.contains('\r') {
            " Save the file with LF or CRLF line endings."
        } else if source.starts_with('[') && source.contains('/') && !source.contains('"') {
            " Quote a name that has a slash, as in [repositories.\"team/app\"]."
        } else {
            ""
        };
        format!("line {line}: Invalid TOML: {}.{cause}", error.message())
    }

    fn section(&mut self, section: &str, offset: usize, tables: &DeValue<'_>) -> Vec<Entry> {
        let line = self.line_at(offset);
        let Some(kind) = Kind::ALL.into_iter().find(|kind| kind.section() == section) else {
            let sections = Kind::ALL.map(Kind::section);
            let hint = match closest(section, sections) {
                Some(known) => format!("Did you mean [{known}.NAME]?"),
                None => format!("A manifest has {}.", sections.map(|known| format!("[{known}.NAME]")).join(", ")),
            };
            self.problems.add(line, format!("Unknown section {section}. {hint}"));
            return Vec::new();
        };
        let mut entries = Vec::new();
        let expected = format!("Write each {kind} as a table with its name: [{section}.NAME].");
        let Some(tables) = tables.as_table() else {
            self.problems.add(line, expected);
            return entries;
        };
        for (name, table) in tables {
            match table.get_ref().as_table() {
                Some(table) => entries.push(self.entry(kind, name.get_ref(), name.span().start, table)),
                None => self.problems.add(self.line_at(name.span().start), expected.clone()),
            }
        }
        entries
    }

    fn entry(&mut self, kind: Kind, name: &str, offset: usize, table: &DeTable<'_>) -> Entry {
        let name = if kind.is_repository() { name.strip_suffix(".git").unwrap_or(name) } else { name };
        let (values, references, lines) = Default::default();
        let mut entry = Entry { kind, name: name.into(), line: self.line_at(offset), values, references, lines };
        let known = kind.defaults();
        for (key, value) in table {
            let line = self.line_at(key.span().start);
            let key = key.get_ref().to_string();
            let value = value.get_ref();
            let settings = match value.as_table() {
                _ if !known.contains_key(&key) => vec![(line, Err(unknown_key(&key, value, &known)))],
                Some(headers) if key == "headers" => Vec::from_iter(headers.iter().map(|(name, value)| {
                    let key = format!("{HEADER_PREFIX}{}", name.get_ref());
                    (self.line_at(name.span().start), Ok((key, value.get_ref())))
                })),
                None if key == "headers" => vec![(line, Err("Write each header as headers.NAME = \"value\".".into()))],
                _ => vec![(line, Ok((key, value)))],
            };
            for (line, setting) in settings {
                if let Err(problem) = setting.and_then(|(key, value)| entry.set(key, value, line)) {
                    self.problems.add(line, format!("{}: {problem}", entry.subject()));
                }
            }
        }
        entry
    }
}

impl Entry {
    fn set(&mut self, key: String, value: &DeValue<'_>, line: usize) -> Result<(), String> {
        self.lines.insert(key.clone(), line);
        if value.is_table() || SECRET_KEYS.contains(&key.as_str()) {
            let expected = || format!("Write {key} = {{ file = \"PATH\" }} or {key} = {{ env = \"VARIABLE\" }}.");
            let reference = value.as_table().and_then(|table| reference(table, line)).ok_or_else(expected)?;
            if let Source::Env(name) = &reference.source
                && REFUSED_VARIABLES.contains(&name.as_str())
            {
                return Err(format!("{key} cannot refer to {name}, which is a secret of surehook itself."));
            }
            self.references.insert(key, reference);
        } else {
            let value = plain(value).ok_or_else(|| format!("{key} cannot be a fraction, a date or a table."))?;
            self.values.insert(key, value);
        }
        Ok(())
    }

    pub(super) fn subject(&self) -> String {
        // No valid name is longer, and each problem repeats it.
        format!("{} {:.200}", self.kind, self.name)
    }

    /// The line of a key, or else of the table.
    pub(super) fn line_of(&self, key: &str) -> usize {
        self.lines.get(key).copied().unwrap_or(self.line)
    }

    /// The line that an error concerns, and its text without referenced values.
    pub(super) fn locate(&self, error: &AppError) -> (usize, String) {
        let key = error.key.as_deref().or(error.setting().map(Setting::key));
        let line = key.map_or(self.line, |key| self.line_of(key));
        let mut text = error.with_hint().spell(Interface::Manifest);
        for value in self.references.keys().filter_map(|key| self.values.get(key)?.as_str()) {
            if value.trim().len() >= SCRUBBED_BYTES_MIN {
                text = text.replace(value.trim(), HIDDEN);
            }
        }
        (line, format!("{}: {}", self.subject(), text.trim_end()))
    }
}

fn reference(table: &DeTable<'_>, line: usize) -> Option<Reference> {
    let mut sources = Vec::new();
    let mut keep = false;
    for (key, value) in table {
        match (&**key.get_ref(), value.get_ref()) {
            ("file", DeValue::String(path)) => sources.push(Source::File(path.to_string())),
            ("env", DeValue::String(name)) => sources.push(Source::Env(name.to_string())),
            ("keep", DeValue::Boolean(value)) => keep = *value,
            _ => return None,
        }
    }
    sources.pop().filter(|_| sources.is_empty()).map(|source| Reference { source, keep, line })
}

fn plain(value: &DeValue<'_>) -> Option<Value> {
    match value {
        DeValue::String(text) => Some(text.to_string().into()),
        DeValue::Boolean(value) => Some((*value).into()),
        // Every setting rejects the substitute for an overflow as out of range.
        DeValue::Integer(number) => {
            Some(i64::from_str_radix(number.as_str(), number.radix()).unwrap_or(i64::MIN).into())
        }
        DeValue::Array(items) => items.iter().map(|item| plain(item.get_ref())).collect(),
        _ => None,
    }
}

fn unknown_key(key: &str, value: &DeValue<'_>, known: &Values) -> String {
    let hint = match closest(key, known.keys().map(String::as_str)) {
        _ if key == "name" => "The name belongs in the table's header.".into(),
        _ if key == "paused" => "Pausing is not a setting: apply neither pauses nor resumes anything.".into(),
        _ if matches!(key, "template_safe" | "push_body_from") => {
            "Release 0.12.0 removed this setting. Delete the line, and see the upgrade steps in the changelog.".into()
        }
        Some(known) if key.ends_with("file") => format!("Write {known} = {{ file = \"PATH\" }}."),
        Some(known) => format!("Did you mean {known}?"),
        None if value.is_table() => "Quote a name that has a dot, as in [endpoints.\"ci.eu\"].".into(),
        None => format!("Available: {}.", Vec::from_iter(known.keys().map(String::as_str)).join(", ")),
    };
    format!("Unknown key {key}. {hint}")
}
