//! The text of a configuration file, with the position of each key. Errors never quote a value, which may be a secret.

use std::path::{Path, PathBuf};

use toml::de::DeTable;

use super::file::{Config, ConfigError, reference};
use super::input::{InvalidKey, read_text};

/// A known key within this edit distance is suggested for an unknown one, if at most a third of its letters change.
const TYPO_DISTANCE_MAX: usize = 3;

/// A configuration file that has been read but not validated.
#[derive(Clone)]
pub struct Document {
    pub path: PathBuf,
    text: String,
    keys: Vec<Key>,
}

#[derive(Clone)]
struct Key {
    /// The name, with its section: `http.listen`.
    name: String,
    offset: usize,
    is_section: bool,
}

/// The name of every setting, in the order of the documentation.
pub fn setting_names() -> Vec<String> {
    keys(&reference()).into_iter().filter(|key| !key.is_section).map(|key| key.name).collect()
}

impl Document {
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = read_text(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        Ok(Self::new(path, text))
    }

    fn new(path: &Path, text: String) -> Self {
        Self { path: std::path::absolute(path).unwrap_or_else(|_| path.to_owned()), keys: keys(&text), text }
    }

    /// Validates the settings and makes their paths absolute. Does not open the files that they name.
    pub fn parse(&self) -> Result<Config, ConfigError> {
        let invalid = |message| ConfigError::Wrong { path: self.path.clone(), message };
        let config = toml::from_str(&self.text).map_err(|error| invalid(self.describe(&error)))?;
        super::validate::validate(config, self.directory()).map_err(|InvalidKey { key, message }| {
            invalid(match self.line_of(key) {
                Some(line) => format!("line {line}: {message}"),
                None => message,
            })
        })
    }

    /// The `data_dir` setting, even if other lines are invalid.
    pub fn data_dir(&self) -> Option<PathBuf> {
        let (table, _) = DeTable::parse_recoverable(&self.text);
        let (_, value) = table.get_ref().iter().find(|(key, _)| key.get_ref() == "data_dir")?;
        value.get_ref().as_str().filter(|path| !path.is_empty()).map(|path| self.directory().join(path))
    }

    pub fn line_of(&self, name: &str) -> Option<usize> {
        self.keys.iter().find(|key| key.name == name).map(|key| self.line_at(key.offset))
    }

    /// The base of relative paths. For a pipe or standard input, it is the working directory.
    fn directory(&self) -> &Path {
        let is_stored = self.path.is_file() && self.path != Path::new("/dev/stdin");
        self.path.parent().filter(|_| is_stored).unwrap_or(Path::new(""))
    }

    fn line_at(&self, offset: usize) -> usize {
        1 + self.text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
    }

    fn describe(&self, error: &toml::de::Error) -> String {
        let offset = error.span().map_or(0, |span| span.start);
        let line = self.line_at(offset);
        let message = error.message();
        let key = self.keys.iter().rfind(|key| key.offset <= offset);
        let reason = if DeTable::parse(&self.text).is_err() {
            // A line that is not TOML may be a pasted secret, so only a known key is named.
            let key = key.filter(|key| self.line_at(key.offset) == line && setting_names().contains(&key.name));
            format!("{}: {message}", key.map_or("invalid TOML", |key| &key.name))
        } else {
            let name = key.map_or("the file", |key| &key.name);
            if message.starts_with("unknown field") { unknown_key(name) } else { invalid_value(name, message) }
        };
        format!("line {line}: {reason}")
    }
}

impl std::fmt::Debug for Document {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Document").field(&self.path).finish()
    }
}

/// The sections and their keys, in the order of the text.
fn keys(text: &str) -> Vec<Key> {
    let (table, _) = DeTable::parse_recoverable(text);
    let mut keys = Vec::new();
    for (outer, value) in table.get_ref() {
        let name: &str = outer.get_ref();
        let section = value.get_ref().as_table();
        keys.push(Key { name: name.into(), offset: outer.span().start, is_section: section.is_some() });
        keys.extend(section.into_iter().flatten().map(|(inner, _)| Key {
            name: format!("{name}.{}", inner.get_ref()),
            offset: inner.span().start,
            is_section: false,
        }));
    }
    keys.sort_by_key(|key| key.offset);
    keys
}

fn unknown_key(name: &str) -> String {
    let known = keys(&reference());
    let distance = |key: &&Key| strsim::levenshtein(&key.name, &name.to_ascii_lowercase());
    let distance_max = TYPO_DISTANCE_MAX.min(name.len() / 3);
    let misspelled = known.iter().min_by_key(distance).filter(|key| distance(key) <= distance_max);
    let misplaced = known.iter().find(|key| key.name.rsplit('.').next() == name.rsplit('.').next());
    let hint = misspelled.or(misplaced).map(|key| match key.name.split_once('.') {
        Some((section, key)) => format!(" (did you mean {key} in [{section}]?)"),
        None if key.is_section => format!(" (did you mean [{}]?)", key.name),
        None => format!(" (did you mean {}, before the first section?)", key.name),
    });
    format!("unknown key {name}{}", hint.unwrap_or_default())
}

/// Rewrites a message of serde, which quotes the value before it states what it expected.
pub fn invalid_value(name: &str, message: &str) -> String {
    let expected = match message.rsplit_once(", expected ").map(|(_, expected)| expected) {
        Some("u16") => "an integer from 0 to 65535, without quotes",
        Some("u32") => "an integer from 0 to 4294967295, without quotes",
        Some("u64" | "usize") => "a non-negative integer, without quotes",
        Some("i32" | "i64") => "an integer of an ordinary size, without quotes or a unit",
        Some("a boolean") => "true or false, without quotes",
        Some("a string") => "a string in quotes",
        Some("a sequence") => "an array, such as [\"a\", \"b\"]",
        Some(other) if other.starts_with("struct ") => "a section",
        Some(other) => other,
        None => return format!("{name} has an invalid value"),
    };
    format!("{name} must be {expected}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_similar_key_is_suggested() {
        assert_eq!(unknown_key("wokrer"), "unknown key wokrer (did you mean [worker]?)");
        // Two edits would make this `http`.
        assert_eq!(unknown_key("stop"), "unknown key stop");
    }

    #[test]
    fn reference_file_matches_the_defaults() {
        assert_eq!(Document::new(Path::new("test.toml"), reference()).parse().unwrap(), Config::default());
    }
}
