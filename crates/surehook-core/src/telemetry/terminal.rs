//! Escapes characters that would control a terminal or reorder the text that it shows.

use std::io::{self, Write};

use crate::text::escape_controls_unless;
pub use crate::text::{escape_controls as escape, is_control};

/// Like [`escape`], but keeps the sequences that set colors.
pub fn escape_keeping_colors(text: &str) -> String {
    escape_controls_unless(text, |rest| {
        let is_parameter = |c: char| c.is_ascii_digit() || c == ';';
        rest.strip_prefix("\x1b[").is_some_and(|rest| rest.trim_start_matches(is_parameter).starts_with('m'))
    })
}

/// Applies [`escape_keeping_colors`] to log lines. Each write must hold whole characters.
pub(crate) struct LogWriter<W>(pub(crate) W);

impl<W: Write> Write for LogWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.write_all(escape_keeping_colors(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_keep_colors_and_no_other_sequence() {
        let mut writer = LogWriter(Vec::new());
        writer.write_all("\x1b[1;31mé\x1b[2J\u{9b}\u{202e}\r\t\r\n".as_bytes()).unwrap();
        assert_eq!(String::from_utf8(writer.0).unwrap(), "\x1b[1;31mé\\u001b[2J\\u009b\\u202e\\u000d\t\r\n");
        assert_eq!(escape("\x1b[31m"), "\\u001b[31m");
    }
}
