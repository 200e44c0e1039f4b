//! The filters that surehook adds or replaces, so that text cannot become syntax and numbers keep their digits.

use std::collections::HashSet;
use std::sync::Arc;

use minijinja::value::{Kwargs, Rest, StringInput, ValueKind};
use minijinja::{Environment, Error, ErrorKind, State, Value, filters as builtin};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::data::Numbers;

/// What the filters, the formatter and the output know about the values of one rendering.
pub(super) struct Values {
    pub(super) numbers: Numbers,
    /// The value that the formatter is writing, which lets the output tell values from the template's own text.
    current: Mutex<Option<Value>>,
    /// The results of [`Self::mark_encoded`]. Kept only if `{% autoescape %}` can mark other text as safe too,
    /// and that text must still be escaped.
    encoded: Option<Mutex<HashSet<String>>>,
}

impl Values {
    pub(super) fn new(numbers: Numbers, source: &str) -> Self {
        let distrusts_marks = source.contains("autoescape");
        Self { numbers, current: Mutex::default(), encoded: distrusts_marks.then(Mutex::default) }
    }

    /// Returns the previous value.
    pub(super) fn set_current(&self, value: Option<Value>) -> Option<Value> {
        std::mem::replace(&mut self.current.lock(), value)
    }

    pub(super) fn text(&self, value: &Value) -> String {
        match value.kind() {
            ValueKind::None => String::new(),
            ValueKind::Bool => value.is_true().to_string(),
            _ => self.spelled(value).to_string(),
        }
    }

    /// Whether a filter has already encoded the value in the syntax of the output.
    pub(super) fn is_encoded(&self, value: &Value) -> bool {
        let text = value.as_str().unwrap_or_default();
        value.is_safe() && self.encoded.as_ref().is_none_or(|encoded| encoded.lock().contains(text))
    }

    pub(super) fn mark_encoded(&self, text: String) -> Value {
        if let Some(encoded) = &self.encoded {
            encoded.lock().insert(text.clone());
        }
        Value::from_safe_string(text)
    }

    /// The value as exact text, if it is or may contain a float from the payload.
    fn spelled(&self, value: &Value) -> Value {
        match value.kind() {
            ValueKind::Seq | ValueKind::Map | ValueKind::Iterable => self.numbers.respell(&value.to_string()).into(),
            _ => self.numbers.spelling(value).map_or_else(|| value.clone(), Value::from),
        }
    }
}

pub(super) fn install(environment: &mut Environment<'_>, syntax: &Syntax, shared: &Arc<Values>) {
    let is_json = *syntax == Syntax::Json;
    let is_url = *syntax == Syntax::Url;
    let is_xml = *syntax == Syntax::Xml;
    environment.add_filter("truncate", truncate);
    // A rendering that tracks its own text replaces this filter.
    environment.add_filter("safe", |value: &Value| value.clone());
    for name in ["escape", "e"] {
        environment.add_filter(name, move |state: &State, value: &Value| -> Result<Value, Error> {
            if is_xml || value.is_safe() || value.is_number() {
                return Ok(value.clone());
            }
            Ok(builtin::escape(state, value)?.to_string().into())
        });
    }
    let values = Arc::clone(shared);
    let tojson = move |value: &Value, indent: Option<Value>, options: Kwargs| -> Result<Value, Error> {
        let json = values.numbers.respell(&builtin::tojson(value, indent, options)?.to_string());
        Ok(if is_json { values.mark_encoded(json) } else { json.into() })
    };
    environment.add_filter("tojson", tojson);
    let values = Arc::clone(shared);
    environment.add_filter("urlencode", move |value: &Value| -> Result<Value, Error> {
        let pairs = value
            .as_object()
            .and_then(minijinja::value::DynObject::try_iter_pairs)
            .filter(|_| value.kind() == ValueKind::Map);
        let encoded = builtin::urlencode(&match pairs {
            Some(pairs) => pairs.map(|(name, field)| (name, values.spelled(&field))).collect::<Value>(),
            None => values.spelled(value),
        })?;
        Ok(if is_url { values.mark_encoded(encoded) } else { encoded.into() })
    });
    let values = Arc::clone(shared);
    environment
        .add_filter("string", move |state: &State, value: &Value| builtin::string(state, &values.spelled(value)));
    let join = join(shared);
    environment.add_filter("join", move |state: &State, arguments: Rest<Value>| join.call(state, &arguments));
    environment.add_filter("trim", trim);
    environment.add_filter("split", |value: &Value, separator: Option<Arc<str>>, splits_max: Option<i64>| {
        builtin::split(&without_json_quoting(value), separator, splits_max)
    });
    // Jinja has `split` only as a method, and MiniJinja only as a filter.
    environment.set_unknown_method_callback(|state, value, method, arguments| match method {
        "split" => state.apply_filter(method, &[std::slice::from_ref(value), arguments].concat()),
        _ => Err(ErrorKind::UnknownMethod.into()),
    });
}

/// The filter `join`, as a callable value.
pub(super) fn join(values: &Arc<Values>) -> Value {
    let values = Arc::clone(values);
    Value::from_function(move |state: &State, items: &Value, joiner: Option<StringInput<'_>>| -> Result<Value, Error> {
        builtin::join(state, &items.try_iter()?.map(|item| values.spelled(&item)).collect::<Value>(), joiner)
    })
}

pub(super) fn trim(state: &State, value: &Value, characters: Option<Value>) -> Result<Value, Error> {
    let arguments = match characters {
        Some(characters) => vec![without_json_quoting(value), characters],
        None => vec![value.clone()],
    };
    Value::from_function(builtin::trim).call(state, &arguments)
}

/// A string from `tojson` as plain text, for a filter that can remove its quotes. The rest would count as JSON.
fn without_json_quoting(value: &Value) -> Value {
    value.as_str().filter(|text| value.is_safe() && text.starts_with('"')).map_or_else(|| value.clone(), Value::from)
}

/// Jinja's `truncate`, with its defaults. Lengths count characters.
fn truncate(
    value: &Value,
    length: Option<usize>,
    killwords: Option<bool>,
    end: Option<String>,
    options: Kwargs,
) -> Result<Value, Error> {
    let length = length.or(options.get("length")?).unwrap_or(255);
    let killwords = killwords.or(options.get("killwords")?).unwrap_or(false);
    let end = end.or(options.get("end")?).unwrap_or_else(|| "...".to_owned());
    let leeway = options.get::<Option<usize>>("leeway")?.unwrap_or(5);
    options.assert_all_used()?;
    let Some(kept) = length.checked_sub(end.chars().count()) else {
        return Err(Error::new(ErrorKind::InvalidOperation, "the length of truncate is less than that of its end"));
    };
    let Some(text) = value.as_str().filter(|text| text.chars().count() > length.saturating_add(leeway)) else {
        return Ok(value.clone());
    };
    let start: String = text.chars().take(kept).collect();
    let words = start.rsplit_once(' ').filter(|_| !killwords).map_or(start.as_str(), |(words, _)| words);
    Ok(format!("{words}{end}").into())
}

/// The syntax of the text that a template produces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Syntax {
    Json,
    Url,
    Xml,
    /// With the delimiter of the parts.
    Multipart(String),
    Text,
}
