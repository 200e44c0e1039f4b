//! Collects the output of a command that runs inside a test. No release contains it.

use std::cell::RefCell;

thread_local! {
    /// The standard output of the command that runs on this thread, if it is being collected.
    static OUTPUT: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Starts collecting the output of this thread.
pub(crate) fn start() {
    OUTPUT.set(Some(String::new()));
}

/// Stops collecting, and returns the output.
pub(crate) fn finish() -> String {
    OUTPUT.take().unwrap_or_default()
}

/// Adds a line to the collected output. Returns false if this thread collects none.
pub(super) fn capture_line(line: &str) -> bool {
    OUTPUT.with_borrow_mut(|output| {
        let Some(output) = output else { return false };
        output.push_str(line);
        output.push('\n');
        true
    })
}
