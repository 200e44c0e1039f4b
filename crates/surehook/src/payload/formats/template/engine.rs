//! Runs MiniJinja with limits on work and output, and escapes each value for the place where it is written.

use std::collections::HashSet;
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::thread::{Builder, ScopedJoinHandle, scope};

use minijinja::{Environment, UndefinedBehavior, Value};
use parking_lot::Mutex;

use crate::payload::formats::{escape_markup, url_encode};

/// Instructions per rendering: enough to loop over every file of the largest payload.
const FUEL: u64 = 500_000;
const OUTPUT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// MiniJinja recurses once per link of a chain such as `a ~ b ~ c`, so the stack that it needs grows with the source.
const STACK_PER_SOURCE_BYTE: usize = if cfg!(debug_assertions) { 4096 } else { 1024 };
/// Any thread has this much stack to spare.
const SPARE_STACK_BYTES: usize = 1024 * 1024;

/// The syntax of the text that a template produces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Json,
    Url,
    Xml,
    Text,
}

/// Checks the syntax of a template and returns the variables that it reads. `name` appears in errors.
pub(super) fn variables(name: &str, source: &str) -> Result<HashSet<String>, String> {
    with_stack_for(name, source, || find_variables(name, source))
}

/// Renders a template. It can read `context` and nothing else.
pub(super) fn render(name: &str, source: &str, syntax: Syntax, context: &Value) -> Result<Vec<u8>, String> {
    with_stack_for(name, source, || evaluate(name, source, syntax, context))
}

/// A stack overflow would abort the process, and a panic in a filter would abort the transaction of a push.
fn with_stack_for<T: Send>(
    name: &str,
    source: &str,
    work: impl FnOnce() -> Result<T, String> + Send,
) -> Result<T, String> {
    let stack_bytes = source.len() * STACK_PER_SOURCE_BYTE;
    let outcome = if stack_bytes <= SPARE_STACK_BYTES {
        catch_unwind(AssertUnwindSafe(work))
    } else {
        let thread = Builder::new().stack_size(stack_bytes + SPARE_STACK_BYTES);
        scope(|scope| thread.spawn_scoped(scope, work).map(ScopedJoinHandle::join))
            .map_err(|error| format!("cannot start the template engine: {error}"))?
    };
    outcome.map_err(|_| format!("the template engine failed (in {name})"))?
}

fn find_variables(name: &str, source: &str) -> Result<HashSet<String>, String> {
    let environment = Environment::new();
    let template = environment.template_from_named_str(name, source).map_err(|error| describe(&error))?;
    let mut variables = template.undeclared_variables(false);
    variables.retain(|variable| environment.globals().all(|(global, _)| global != variable));
    Ok(variables)
}

fn evaluate(name: &str, source: &str, syntax: Syntax, context: &Value) -> Result<Vec<u8>, String> {
    let current = CurrentValue::default();
    let mut output = Output { syntax, current: current.clone(), bytes: Vec::new(), position: JsonPosition::Outside };
    let mut environment = Environment::new();
    environment.set_fuel(Some(FUEL));
    environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    // Marked safe so that a URL does not encode the result a second time.
    environment
        .add_filter("urlencode", |value: &Value| minijinja::filters::urlencode(value).map(Value::from_safe_string));
    environment.set_formatter(move |out, _, value| {
        current.replace(Some(value.clone()));
        let written = out.write_str(&plain_text(value));
        current.replace(None);
        Ok(written?)
    });
    let template = environment.template_from_named_str(name, source).map_err(|error| describe(&error))?;
    template.render_captured_to(context, &mut output).map_err(|error| describe(&error))?;
    Ok(output.bytes)
}

fn describe(error: &minijinja::Error) -> String {
    std::error::Error::source(error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

fn plain_text(value: &Value) -> String {
    match value.kind() {
        minijinja::value::ValueKind::None => String::new(),
        minijinja::value::ValueKind::Bool => value.is_true().to_string(),
        _ => value.to_string(),
    }
}

/// The value that the formatter is writing, which lets [`Output`] tell values from the template's own text.
#[derive(Clone, Default)]
struct CurrentValue(Arc<Mutex<Option<Value>>>);

impl CurrentValue {
    fn replace(&self, value: Option<Value>) -> Option<Value> {
        std::mem::replace(&mut self.0.lock(), value)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum JsonPosition {
    Outside,
    InString,
    AfterBackslash,
}

/// The final output. Values are escaped here, so text captured by `{% set %}` or `{% filter %}` is escaped exactly once.
struct Output {
    syntax: Syntax,
    current: CurrentValue,
    bytes: Vec<u8>,
    position: JsonPosition,
}

impl Output {
    fn escape(&self, value: &Value) -> io::Result<String> {
        let text = plain_text(value);
        Ok(match (self.syntax, self.position) {
            (Syntax::Text, _) => text,
            (Syntax::Xml, _) => escape_markup(&text).replace('"', "&quot;").replace('\'', "&#39;"),
            (Syntax::Url, _) if value.is_safe() => url_encode(&text).replace("%25", "%"),
            (Syntax::Url, _) => url_encode(&text),
            // The two results of `{{ "," if not loop.last }}`. Any other undefined value is an error before it gets here.
            (Syntax::Json, JsonPosition::Outside) if value.is_undefined() => text,
            (Syntax::Json, JsonPosition::Outside) if text.trim() == "," && self.is_after_json_value() => text,
            // The result of `tojson`.
            (Syntax::Json, JsonPosition::Outside) if value.is_safe() && check_json(text.as_bytes()).is_ok() => text,
            (Syntax::Json, JsonPosition::Outside) => serde_json::to_string(value)?,
            (Syntax::Json, JsonPosition::InString) => {
                let quoted = serde_json::to_string(&text)?;
                quoted[1..quoted.len() - 1].to_owned()
            }
            (Syntax::Json, JsonPosition::AfterBackslash) => {
                return Err(io::Error::other("a value follows a backslash"));
            }
        })
    }

    /// Whether the output ends with a complete JSON value, so that only punctuation can follow.
    fn is_after_json_value(&self) -> bool {
        self.bytes.trim_ascii_end().last().is_some_and(|last| !b"[{,:".contains(last))
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.bytes.len() + bytes.len() > OUTPUT_BYTES_MAX {
            return Err(io::Error::other(format!("the output is longer than {OUTPUT_BYTES_MAX} bytes")));
        }
        for byte in bytes {
            self.position = match (self.position, byte) {
                (JsonPosition::Outside, b'"') | (JsonPosition::AfterBackslash, _) => JsonPosition::InString,
                (JsonPosition::InString, b'"') => JsonPosition::Outside,
                (JsonPosition::InString, b'\\') => JsonPosition::AfterBackslash,
                (position, _) => position,
            };
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl Write for Output {
    // The default implementation skips empty text, but an empty value may have to become `""` or `null`.
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self.current.replace(None) {
            Some(value) => self.append(self.escape(&value)?.as_bytes()),
            None => self.append(bytes),
        }
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn check_json(bytes: &[u8]) -> serde_json::Result<()> {
    serde_json::from_slice::<serde::de::IgnoredAny>(bytes).map(drop)
}
