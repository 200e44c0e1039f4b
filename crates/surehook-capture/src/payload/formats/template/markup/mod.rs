//! Separates a template's own text from the values inside it, so that `| safe` can make only the former markup.
//!
//! MiniJinja turns a captured block or a concatenation into a plain string. [`rewrite`] therefore adds a filter wherever
//! a template builds one, and [`filters`] stores the string's parts in [`Origins`]. The string itself is unchanged. A
//! string whose parts are unknown is a value, so a gap in this tracking can only cause more escaping.

pub(super) mod filters;
pub(super) mod rewrite;

use std::collections::HashMap;
use std::sync::Arc;

use minijinja::Value;
use parking_lot::Mutex;

/// Marks the position of a value in [`Markup`]. The source of a template cannot contain it.
const HOLE: char = '\0';
/// [`Origins`] drops its unused strings after it has stored about this much.
const SWEEP_EVERY_BYTES: usize = 4 * 1024 * 1024;
/// The approximate size of an entry without its text and values.
const ENTRY_BYTES: usize = 256;

/// The parts of a string: the template's own text, with a hole for each value.
#[derive(Clone, Default)]
pub(super) struct Markup {
    text: String,
    values: Vec<Value>,
}

impl Markup {
    /// Each piece of own text, with the value that follows it. Only the last piece has none.
    pub(super) fn parts(&self) -> impl Iterator<Item = (&str, Option<&Value>)> {
        self.text.split(HOLE).enumerate().map(|(index, text)| (text, self.values.get(index)))
    }

    /// Whether its own text is more than whitespace.
    pub(super) fn has_own_text(&self) -> bool {
        self.text.contains(|character: char| character != HOLE && !character.is_whitespace())
    }

    fn of_text(text: &str) -> Self {
        Self { text: text.to_owned(), values: Vec::new() }
    }

    fn of_value(value: Value) -> Self {
        Self { text: HOLE.into(), values: vec![value] }
    }

    fn push(&mut self, other: &Self) {
        self.text.push_str(&other.text);
        self.values.extend_from_slice(&other.values);
    }
}

/// The parts of the strings of one rendering. A string is identified by its address, so data that merely equals the
/// template's own text is still a value.
#[derive(Default)]
pub(super) struct Origins(Mutex<OriginsState>);

#[derive(Default)]
struct OriginsState {
    by_address: HashMap<usize, Origin>,
    bytes_since_sweep: usize,
    /// The values for the holes in the blocks that are being captured, oldest first.
    captured_values: Vec<Value>,
    /// A built-in filter is calling the formatter for its own result, which must have no holes.
    is_in_filter: bool,
}

struct Origin {
    /// Keeps the address from being reused.
    string: Arc<str>,
    markup: Arc<Markup>,
    /// The template has asked for its own text to be markup.
    is_marked_safe: bool,
}

impl Origins {
    /// The parts of a value that the template has marked as safe.
    pub(super) fn safe_markup(&self, value: &Value) -> Option<Arc<Markup>> {
        self.with_origin(value, |origin| origin.is_marked_safe.then(|| Arc::clone(&origin.markup)))?
    }

    /// The text to write for a value that is printed inside a block. `None` stands for the value's plain text.
    pub(super) fn capture(&self, value: &Value) -> Option<String> {
        let markup = self.markup(value);
        let mut state = self.0.lock();
        if state.is_in_filter {
            return None;
        }
        state.captured_values.extend_from_slice(&markup.values);
        Some(markup.text.clone())
    }

    /// The parts of the block that has just ended. Blocks nest, so its values are the newest.
    fn end_block(&self, captured: &str) -> Markup {
        let values = &mut self.0.lock().captured_values;
        let first = values.len().saturating_sub(captured.matches(HOLE).count());
        Markup { text: captured.to_owned(), values: values.split_off(first) }
    }

    fn in_filter<T>(&self, filter: impl FnOnce() -> T) -> T {
        self.0.lock().is_in_filter = true;
        let result = filter();
        self.0.lock().is_in_filter = false;
        result
    }

    fn known_markup(&self, value: &Value) -> Option<Arc<Markup>> {
        self.with_origin(value, |origin| Arc::clone(&origin.markup))
    }

    fn markup(&self, value: &Value) -> Arc<Markup> {
        self.known_markup(value).unwrap_or_else(|| Arc::new(Markup::of_value(value.clone())))
    }

    fn with_origin<T>(&self, value: &Value, read: impl FnOnce(&Origin) -> T) -> Option<T> {
        let string = value.to_str()?;
        self.0.lock().by_address.get(&string.as_ptr().addr()).map(read)
    }

    /// Returns a copy of the string `value`, whose parts are `markup`.
    fn store(&self, value: &Value, markup: Markup, is_marked_safe: bool) -> Value {
        let text = value.to_string();
        // MiniJinja stores a short `String` inline, where it has no lasting address.
        let copy = if value.is_safe() { Value::from_safe_string(text) } else { Value::from(Arc::<str>::from(text)) };
        let Some(string) = copy.to_str() else { return copy };
        let mut state = self.0.lock();
        state.bytes_since_sweep += ENTRY_BYTES + string.len() + markup.text.len() + size_of_val(&markup.values[..]);
        if state.bytes_since_sweep > SWEEP_EVERY_BYTES {
            state.by_address.retain(|_, origin| Arc::strong_count(&origin.string) > 1);
            state.bytes_since_sweep = 0;
        }
        state.by_address.insert(string.as_ptr().addr(), Origin { string, markup: Arc::new(markup), is_marked_safe });
        copy
    }
}
