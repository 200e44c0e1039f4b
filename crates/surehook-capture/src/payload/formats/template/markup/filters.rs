//! The filters of a rendering that tracks its own text. Each returns its usual result, and stores that string's parts.

use std::sync::Arc;

use minijinja::value::{Rest, ValueKind};
use minijinja::{Environment, Error, State, Value, context, filters as builtin};

use super::super::filters::{self as untracked, Values};
use super::rewrite::{ADD, BLOCK, CONCAT, LITERAL};
use super::{HOLE, Markup, Origins};
use crate::payload::formats::template::filters::Syntax;

/// Gives the parts of a filter's result from its input and its other arguments, or `None` if they are unknown.
type PartsOfResult = fn(&Tracker, &Value, &[Value]) -> Option<Markup>;

struct Tracker {
    values: Arc<Values>,
    origins: Arc<Origins>,
    is_url: bool,
}

pub(in super::super) fn install(
    environment: &mut Environment<'_>,
    syntax: &Syntax,
    values: &Arc<Values>,
    origins: &Arc<Origins>,
) {
    let is_url = *syntax == Syntax::Url;
    let shared = Arc::new(Tracker { values: Arc::clone(values), origins: Arc::clone(origins), is_url });
    let tracker = Arc::clone(&shared);
    environment.add_filter("safe", move |value: &Value| tracker.safe(value));
    let tracker = Arc::clone(&shared);
    environment.add_filter(LITERAL, move |literal: &Value| tracker.literal(literal));
    let tracker = Arc::clone(&shared);
    environment.add_filter(BLOCK, move |captured: &Value| tracker.block(captured));

    let wrapped: [(&str, Value, PartsOfResult); 9] = [
        (CONCAT, Value::from_function(concat), Tracker::concat),
        (ADD, Value::from_function(add), Tracker::concat),
        ("join", untracked::join(values), Tracker::join),
        ("format", Value::from_function(builtin::format), Tracker::format),
        ("replace", Value::from_function(builtin::replace), Tracker::replace),
        ("trim", Value::from_function(untracked::trim), Tracker::trim),
        ("indent", Value::from_function(builtin::indent), Tracker::indent),
        ("upper", Value::from_function(builtin::upper), |tracker, input, _| tracker.map(input, str::to_uppercase)),
        ("lower", Value::from_function(builtin::lower), |tracker, input, _| tracker.map(input, str::to_lowercase)),
    ];
    for (name, filter, parts_of_result) in wrapped {
        let tracker = Arc::clone(&shared);
        // As in MiniJinja, only these keep the effect of an earlier `| safe`.
        let keeps_safe = matches!(name, "format" | "trim" | "indent" | "upper" | "lower");
        environment.add_filter(name, move |state: &State, arguments: Rest<Value>| -> Result<Value, Error> {
            let result = tracker.origins.in_filter(|| filter.call(state, &arguments))?;
            let Some((input, others)) = arguments.split_first() else { return Ok(result) };
            if result.kind() != ValueKind::String {
                return Ok(result);
            }
            let is_marked_safe = keeps_safe && tracker.origins.safe_markup(input).is_some();
            Ok(match parts_of_result(&tracker, input, others).filter(|markup| tracker.describes(markup, &result)) {
                Some(markup) => tracker.origins.store(&result, markup, is_marked_safe),
                None => result,
            })
        });
    }
}

/// The operator `~`.
fn concat(state: &State, left: &Value, right: &Value) -> Result<String, Error> {
    Ok(format!("{}{}", builtin::string(state, left)?, builtin::string(state, right)?))
}

/// The operator `+`, which MiniJinja offers only in an expression.
fn add(left: Value, right: Value) -> Result<Value, Error> {
    let environment = Environment::empty();
    let sum = environment.compile_expression("left + right")?.eval(context! { left, right });
    // A new error gets the template's own name and line.
    sum.map_err(|error| Error::new(error.kind(), error.detail().unwrap_or_default().to_owned()))
}

impl Tracker {
    fn safe(&self, value: &Value) -> Value {
        match self.origins.known_markup(value) {
            Some(markup) => self.origins.store(value, Markup::clone(&markup), true),
            None => value.clone(),
        }
    }

    fn literal(&self, literal: &Value) -> Value {
        match literal.as_str().filter(|text| !text.contains(HOLE)) {
            Some(text) => self.origins.store(literal, Markup::of_text(text), false),
            None => literal.clone(),
        }
    }

    /// Fills the holes of a captured block. `{% autoescape %}` marks one as safe.
    fn block(&self, captured: &Value) -> Value {
        let markup = self.origins.end_block(captured.as_str().unwrap_or_default());
        let text = self.text(&markup);
        let block = if captured.is_safe() { Value::from_safe_string(text) } else { Value::from(text) };
        self.origins.store(&block, markup, captured.is_safe())
    }

    fn text(&self, markup: &Markup) -> String {
        let mut text = String::new();
        for (own, value) in markup.parts() {
            text.push_str(own);
            text.extend(value.map(|value| self.values.text(value)));
        }
        text
    }

    /// Whether the parts can stand for a filter's result. They differ from it if the filter matched across the edge of a
    /// value, or indented its lines. An object or array keeps its parts even then, so that data cannot make it a string.
    fn describes(&self, markup: &Markup, result: &Value) -> bool {
        let is_json_document = !self.is_url && markup.text.trim_start().starts_with(['{', '[']);
        is_json_document || result.as_str() == Some(&self.text(markup))
    }

    /// The parts of a value that becomes part of a longer string.
    fn operand(&self, value: &Value) -> Arc<Markup> {
        match value.kind() {
            // MiniJinja spells these differently from a printed value.
            ValueKind::None | ValueKind::Bool => Arc::new(Markup::of_value(value.to_string().into())),
            _ => self.origins.markup(value),
        }
    }

    /// The argument, if it is only own text. Data must not choose which own text a filter removes.
    fn own_text(&self, argument: &Value) -> Option<String> {
        self.origins.known_markup(argument).filter(|markup| markup.values.is_empty()).map(|markup| markup.text.clone())
    }

    /// Changes the text of a value. The result of `urlencode`, or a string from `tojson`, is not encoded again.
    fn edit(&self, value: &Value, change: impl Fn(&str) -> String) -> Value {
        let text = self.values.text(value);
        let changed = change(&text);
        if changed == text {
            value.clone()
        } else if self.values.is_encoded(value) && (self.is_url || changed.starts_with('"')) {
            self.values.mark_encoded(changed)
        } else {
            changed.into()
        }
    }

    fn concat(&self, left: &Value, right: &[Value]) -> Option<Markup> {
        let mut markup = Markup::clone(&self.operand(left));
        markup.push(&self.operand(right.first()?));
        Some(markup)
    }

    fn join(&self, items: &Value, separator: &[Value]) -> Option<Markup> {
        let separator = separator.first().filter(|separator| separator.is_true());
        let separator = separator.map(|separator| self.operand(separator)).unwrap_or_default();
        let mut markup = Markup::default();
        for (index, item) in items.try_iter().ok()?.enumerate() {
            if index > 0 {
                markup.push(&separator);
            }
            markup.push(&self.operand(&item));
        }
        Some(markup)
    }

    /// Knows only `%s`, `%d` and `%%`.
    fn format(&self, format: &Value, arguments: &[Value]) -> Option<Markup> {
        let format = self.own_text(format)?;
        let mut arguments = arguments.iter();
        let mut markup = Markup::default();
        let mut characters = format.chars();
        while let Some(character) = characters.next() {
            if character != '%' {
                markup.text.push(character);
                continue;
            }
            match characters.next()? {
                '%' => markup.text.push('%'),
                's' | 'd' => markup.push(&self.operand(arguments.next()?)),
                _ => return None,
            }
        }
        Some(markup)
    }

    fn replace(&self, input: &Value, arguments: &[Value]) -> Option<Markup> {
        let [from, to] = arguments else { return None };
        let from = self.own_text(from)?;
        let replacement = self.operand(to);
        let mut markup = Markup::default();
        let push_replaced = |markup: &mut Markup, text: &str, part_of: fn(&str) -> Markup| {
            for (index, unchanged) in text.split(&from).enumerate() {
                if index > 0 {
                    markup.push(&replacement);
                }
                markup.push(&part_of(unchanged));
            }
        };
        for (own, value) in self.origins.markup(input).parts() {
            push_replaced(&mut markup, own, Markup::of_text);
            match value {
                // In a URL, markup is only percent-encoding, so data may choose where it goes: `replace("/", "%2F")`.
                Some(value) if self.is_url && !self.values.is_encoded(value) => {
                    push_replaced(&mut markup, &self.values.text(value), |text| Markup::of_value(text.into()));
                }
                Some(value) => {
                    let replaced = self.edit(value, |text| text.replace(&from, &to.to_string()));
                    markup.push(&Markup::of_value(replaced));
                }
                None => {}
            }
        }
        Some(markup)
    }

    fn trim(&self, input: &Value, arguments: &[Value]) -> Option<Markup> {
        let listed = match arguments.first() {
            Some(characters) => Some(self.own_text(characters)?),
            None => None,
        };
        let is_trimmed =
            |character: char| listed.as_ref().map_or(character.is_whitespace(), |listed| listed.contains(character));
        let mut markup = Markup::clone(&*self.origins.known_markup(input)?);
        markup.text = markup.text.trim_matches(is_trimmed).to_owned();
        if let Some(first) = markup.values.first_mut().filter(|_| markup.text.starts_with(HOLE)) {
            *first = self.edit(first, |text| text.trim_start_matches(is_trimmed).to_owned());
        }
        if let Some(last) = markup.values.last_mut().filter(|_| markup.text.ends_with(HOLE)) {
            *last = self.edit(last, |text| text.trim_end_matches(is_trimmed).to_owned());
        }
        Some(markup)
    }

    /// Indents the own text. The lines of a value stay as they are.
    fn indent(&self, input: &Value, arguments: &[Value]) -> Option<Markup> {
        let markup = self.origins.known_markup(input)?;
        let environment = Environment::empty();
        let arguments = [&[Value::from(&markup.text)], arguments].concat();
        let indented = Value::from_function(builtin::indent).call(&environment.empty_state(), &arguments).ok()?;
        Some(Markup { text: indented.to_string(), values: markup.values.clone() })
    }

    fn map(&self, input: &Value, change: fn(&str) -> String) -> Option<Markup> {
        let markup = self.origins.known_markup(input)?;
        let values = markup.values.iter().map(|value| self.edit(value, change)).collect();
        Some(Markup { text: change(&markup.text), values })
    }
}
