//! Remembers the watchdog's open pages across restarts, so that each is triggered once and then resolved.
//!
//! A marker is an empty file in the data directory, because a full disk usually still has room for one.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;

use surehook_core::model::alerts::problem::Kind;
use url::form_urlencoded;
use uuid::Uuid;

use super::channel::Key;
use super::on_disk;

const PREFIX: &str = "watchdog.";

/// A recipient and one of its pages.
pub(super) type Marker = (Uuid, Key);

#[derive(Clone, Debug)]
pub(super) struct Markers {
    directory: Option<PathBuf>,
    /// Distinguishes the processes that share the directory.
    process: String,
    pub(super) current: BTreeSet<Marker>,
}

impl Markers {
    /// Without a directory, nothing is remembered.
    pub(super) async fn load(directory: Option<PathBuf>, process: String) -> Self {
        let mut markers = Self { directory: directory.clone(), process, current: BTreeSet::new() };
        let Some(directory) = directory else { return markers };
        let path = directory.clone();
        let list = move || {
            let entries = path.read_dir().into_iter().flatten().flatten();
            Vec::from_iter(entries.filter_map(|entry| entry.file_name().into_string().ok()))
        };
        let names = on_disk(&directory, list).await.unwrap_or_default();
        markers.current = names.iter().filter_map(|name| markers.parse(name)).collect();
        markers
    }

    pub(super) fn of(&self, recipient: Uuid) -> Vec<Key> {
        self.current.iter().filter(|(id, _)| *id == recipient).map(|(_, key)| key.clone()).collect()
    }

    /// Creates and removes files to match `wanted`.
    pub(super) async fn save(&mut self, wanted: BTreeSet<Marker>) {
        let Some(directory) = self.directory.as_ref().filter(|_| wanted != self.current) else { return };
        let change = |marker: &Marker| (directory.join(self.file_name(marker)), wanted.contains(marker));
        let changes: Vec<(PathBuf, bool)> = wanted.symmetric_difference(&self.current).map(change).collect();
        self.current = wanted;
        let apply = move || {
            for (path, is_open) in changes {
                let changed = if is_open { File::create_new(&path).map(drop) } else { std::fs::remove_file(&path) };
                if let Err(error) = changed {
                    tracing::warn!(path = %path.display(), %error, "cannot record the state of a watchdog alert");
                }
            }
        };
        on_disk(directory, apply).await;
    }

    fn file_name(&self, (recipient, (kind, subject, number)): &Marker) -> String {
        let recipient = recipient.simple().to_string();
        let pairs = [(self.process.as_str(), recipient.as_str()), (kind.name(), subject.as_str())];
        let name = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
        // The markers of earlier releases have no number, and stand for the first page.
        if *number == 1 { format!("{PREFIX}{name}") } else { format!("{PREFIX}{name}&n={number}") }
    }

    fn parse(&self, file_name: &str) -> Option<Marker> {
        let mut pairs = form_urlencoded::parse(file_name.strip_prefix(PREFIX)?.as_bytes()).into_owned();
        let (_, recipient) = pairs.next().filter(|(process, _)| *process == self.process)?;
        let (kind, subject) = pairs.next()?;
        let number = pairs.next().map_or(Some(1), |(_, number)| number.parse().ok())?;
        Some((recipient.parse().ok()?, (Kind::parse(&kind)?, subject, number)))
    }
}
