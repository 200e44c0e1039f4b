//! Prints results as text or JSON. No other command-line module writes to standard output.

#[cfg(feature = "crash-points")]
pub(super) mod captured;
pub(super) mod explain;
mod failure;
pub(super) mod suggestions;

use std::io::{self, BufRead as _, IsTerminal as _, Read, Write};
use std::ops::ControlFlow;

use comfy_table::presets::NOTHING;
use comfy_table::{ContentArrangement, Table};
use jiff::Timestamp;
use serde::Serialize;
use surehook_app::views::mask::Mask;
pub(super) use surehook_app::wording::{count, span_words, when};
use surehook_app::{Page, PageRequest, WithWarnings};
use surehook_core::model::json;
use surehook_core::telemetry::log_queue::StandardError;
use surehook_core::telemetry::terminal;

pub use self::failure::CliError;

/// A longer line of a log is printed in pieces.
const LINE_BYTES_MAX: u64 = 1024 * 1024;

/// The cells of a table row, each with its column's heading.
pub(super) type Row = Vec<(&'static str, String)>;

/// How results are printed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Out {
    json: bool,
    mask: Mask,
}

impl Out {
    pub(super) fn new(json: bool) -> Self {
        Self { json, mask: Mask::Reveal }
    }

    /// Applies a mask to JSON, for a command whose results have the URLs or headers of endpoints.
    pub(super) fn masked(self, mask: Mask) -> Self {
        Self { mask, ..self }
    }

    /// Whether `--json` was given.
    pub(super) fn is_json(self) -> bool {
        self.json
    }

    /// Prints a JSON array, a table, or the message for an empty list.
    pub(super) fn list<T: Serialize>(
        self,
        items: &[T],
        if_empty: &str,
        table: impl FnOnce() -> Table,
    ) -> Result<(), CliError> {
        if self.json {
            self.json_value(&items)
        } else if items.is_empty() {
            print(&suggestions::complete(if_empty))
        } else {
            print(&trimmed(&table()))
        }
    }

    /// Prints a JSON object, or text in which suggested commands are completed.
    pub(super) fn one<T: Serialize>(self, item: &T, text: impl FnOnce() -> String) -> Result<(), CliError> {
        self.verbatim(item, || suggestions::complete(&text()))
    }

    /// Like [`Self::one`], for text that quotes payloads or responses, which must not be rewritten.
    pub(super) fn verbatim<T: Serialize>(self, item: &T, text: impl FnOnce() -> String) -> Result<(), CliError> {
        if self.json { self.json_value(item) } else { print(&text()) }
    }

    /// Like [`Self::list`], for one page. JSON output remains an array, so its last item carries `next_cursor`.
    pub(super) fn page<T: Serialize>(
        self,
        page: &Page<T>,
        if_empty: &str,
        row: impl Fn(&T) -> Row,
    ) -> Result<(), CliError> {
        #[derive(Serialize)]
        struct Item<'a, T> {
            #[serde(flatten)]
            item: &'a T,
            #[serde(skip_serializing_if = "Option::is_none")]
            next_cursor: Option<&'a str>,
        }
        let mut items: Vec<_> = page.items.iter().map(|item| Item { item, next_cursor: None }).collect();
        if let Some(last) = items.last_mut() {
            last.next_cursor = page.next_cursor.as_deref();
        }
        self.list(&items, if_empty, || tabulate(&page.items, row))?;
        match &page.next_cursor {
            Some(cursor) if !self.json => {
                print(&format!("\nFor the next page, repeat the command with --cursor {cursor}"))
            }
            _ => Ok(()),
        }
    }

    /// Prints one line of a stream. Breaks once the reader has closed the pipe.
    pub(super) fn line<T: Serialize>(
        self,
        item: &T,
        text: impl FnOnce() -> String,
    ) -> Result<ControlFlow<()>, CliError> {
        write_line(&if self.json { self.encode(item)? } else { text() })
    }

    /// Prints a log file: byte for byte into a pipe or file, and with control characters escaped on a terminal.
    pub(super) fn copy(self, file: &mut std::fs::File) -> io::Result<()> {
        let mut stdout = io::stdout().lock();
        let copied =
            if stdout.is_terminal() { copy_escaped(file, stdout) } else { io::copy(file, &mut stdout).map(drop) };
        match copied {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => Ok(()),
        }
    }

    fn json_value<T: Serialize>(self, value: &T) -> Result<(), CliError> {
        print(&json::indent(&self.encode(value)?))
    }

    fn encode<T: Serialize>(self, value: &T) -> Result<String, CliError> {
        let encoded = match self.mask {
            Mask::Hide => self.mask.json(value).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()),
            // This keeps the order of the fields.
            Mask::Reveal => serde_json::to_string(value),
        };
        encoded.map_err(|error| {
            CliError::new(format!("Cannot encode the result as JSON: {error}."), "Please report this.")
        })
    }

    /// Prints the warnings to standard error, then the result.
    pub(crate) fn with_warnings<T: Serialize>(
        self,
        result: &WithWarnings<T>,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        for warning in &result.warnings {
            warn(&warning.to_string());
        }
        self.one(&result.value, || text(&result.value))
    }
}

/// The page that `--limit` and `--cursor` select.
pub(super) fn page_request(limit: i64, cursor: Option<String>) -> PageRequest {
    PageRequest { cursor, ..PageRequest::first(u32::try_from(limit).unwrap_or(0)) }
}

/// Prints a warning to standard error, with suggested commands completed.
pub(super) fn warn(message: &str) {
    print_to_stderr(&format!("warning: {}", terminal::escape(&suggestions::complete(message))));
}

/// In a service, the line follows the queued log lines, and never blocks. A failure cannot be reported anywhere.
fn print_to_stderr(line: &str) {
    let _ = StandardError.write_all(format!("{line}\n").as_bytes());
}

fn copy_escaped(from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut from = io::BufReader::new(from);
    let mut line = Vec::new();
    while from.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? > 0 {
        // Progress meters overwrite their line; show each state on a line of its own.
        let text = String::from_utf8_lossy(&line).replace("\r\n", "\n").replace('\r', "\n");
        to.write_all(terminal::escape_keeping_colors(&text).as_bytes())?;
        line.clear();
    }
    Ok(())
}

/// Writes a line to standard output. A closed pipe, as with `| head`, is not an error.
fn print(text: &str) -> Result<(), CliError> {
    write_line(text).map(drop)
}

fn write_line(text: &str) -> Result<ControlFlow<()>, CliError> {
    let text = terminal::escape(text);
    #[cfg(feature = "crash-points")]
    if captured::capture_line(&text) {
        return Ok(ControlFlow::Continue(()));
    }
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.write_all(b"\n")).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(CliError::new(format!("Cannot write to standard output: {error}."), "Check for a full disk."))
        }
        Err(_) => Ok(ControlFlow::Break(())),
        Ok(()) => Ok(ControlFlow::Continue(())),
    }
}

/// A table without borders or wrapping.
pub(super) fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled).set_header(header);
    table
}

/// A table with one row for each item. Its header comes from the first row.
pub(super) fn tabulate<T>(items: &[T], row: impl Fn(&T) -> Row) -> Table {
    let rows: Vec<Row> = items.iter().map(row).collect();
    let header: Vec<&str> = rows.iter().take(1).flatten().map(|(heading, _)| *heading).collect();
    let mut table = table(&header);
    for row in rows {
        table.add_row(row.into_iter().map(|(_, text)| text).collect::<Vec<_>>());
    }
    table
}

/// A table of names and values.
pub(super) fn properties(rows: &[(&str, String)]) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    for (name, value) in rows {
        table.add_row([*name, value.as_str()]);
    }
    trimmed(&table)
}

/// Renders a table without outer padding.
pub(super) fn trimmed(table: &Table) -> String {
    table.lines().map(|line| line.trim().to_owned()).collect::<Vec<_>>().join("\n")
}

/// Like [`when`], for an optional time.
pub(super) fn when_or(time: Option<Timestamp>, now: Timestamp, otherwise: &str) -> String {
    time.map_or_else(|| otherwise.into(), |time| when(time, now))
}

/// Fits untrusted text on one line of at most `max` characters, without control characters.
pub(super) fn cell(text: &str, max: usize) -> String {
    let mut clean: String = text
        .chars()
        .map(|c| if terminal::is_control(c) { ' ' } else { c })
        .take(max + 1)
        .collect::<String>()
        .trim()
        .to_owned();
    if clean.chars().count() > max {
        clean = clean.chars().take(max.saturating_sub(1)).chain(['…']).collect();
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_cells_are_single_lines_without_control_characters() {
        assert_eq!(cell("a\nb\u{1b}[2Jc", 20), "a b [2Jc");
        assert_eq!(cell("abcdef", 4), "abc…");
    }
}
