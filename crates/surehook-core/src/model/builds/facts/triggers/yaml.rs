//! Reads a stranger's YAML into a tree whose scalars are all text, so that `on` is no boolean and `1.10` no number.
//!
//! An alias shares its anchor's node and is never expanded, and the limits bound the memory of the parser and the tree.

use std::cell::Cell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use saphyr_parser::{BufferedInput, Event, Parser, ScalarStyle};

const DEPTH_MAX: usize = 32;
/// Each alias can deepen the tree by [`DEPTH_MAX`].
const ALIASES_MAX: usize = 100;
/// Two bytes of text can make a map, which takes hundreds.
const EVENTS_MAX: usize = 50_000;
/// The most text that the parser may read for one event. It keeps all tokens of a `[]` or `{}` until that ends.
const LOOKAHEAD_CHARS_MAX: usize = 24 * 1024;

#[derive(Clone)]
pub(super) struct Node {
    pub(super) value: Rc<Value>,
    /// It is, or contains, an anchor or an alias.
    pub(super) has_anchor: bool,
}

pub(super) enum Value {
    Null,
    Text(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

struct Reader<'text> {
    parser: Parser<'text, BufferedInput<Box<dyn Iterator<Item = char> + 'text>>>,
    /// The characters that the parser has requested for the current event.
    lookahead: &'text Cell<usize>,
    events: usize,
    anchors: HashMap<usize, Node>,
    aliases: usize,
}

/// `None` unless the text is one valid document within the limits, without tags and repeated keys.
pub(super) fn read(text: &str) -> Option<Node> {
    let lookahead = Cell::new(0);
    let characters = text.trim_start_matches('\u{feff}').chars().take_while(|_| {
        lookahead.set(lookahead.get() + 1);
        lookahead.get() <= LOOKAHEAD_CHARS_MAX
    });
    let characters: Box<dyn Iterator<Item = char>> = Box::new(characters);
    let parser = Parser::new_from_iter(characters);
    let mut reader = Reader { parser, lookahead: &lookahead, events: 0, anchors: HashMap::new(), aliases: 0 };
    let (Event::StreamStart, Event::DocumentStart(_)) = (reader.event()?, reader.event()?) else { return None };

    let first = reader.event()?;
    let root = reader.node(first, 0)?;
    matches!((reader.event()?, reader.event()?), (Event::DocumentEnd, Event::StreamEnd)).then_some(root)
}

impl Node {
    pub(super) fn text(&self) -> Option<&str> {
        if let Value::Text(text) = &*self.value { Some(text) } else { None }
    }

    /// One text, or a list that has only texts and is not empty.
    pub(super) fn texts(&self) -> Option<Vec<&str>> {
        match &*self.value {
            Value::Text(text) => Some(vec![text]),
            Value::List(items) if !items.is_empty() => items.iter().map(Self::text).collect(),
            Value::List(_) | Value::Null | Value::Map(_) => None,
        }
    }
}

impl<'text> Reader<'text> {
    fn event(&mut self) -> Option<Event<'text>> {
        self.lookahead.set(0);
        self.events += 1;
        let (event, _) = self.parser.next_event()?.ok()?;
        // Beyond the limit, the parser has seen a text that ends early.
        (self.lookahead.get() <= LOOKAHEAD_CHARS_MAX && self.events <= EVENTS_MAX).then_some(event)
    }

    /// The node that starts with `event`.
    fn node(&mut self, event: Event<'text>, depth: usize) -> Option<Node> {
        let (value, anchor) = match event {
            _ if depth > DEPTH_MAX => return None,
            Event::Alias(anchor) if self.aliases < ALIASES_MAX => {
                self.aliases += 1;
                return self.anchors.get(&anchor).cloned();
            }
            Event::Scalar(text, style, anchor, None) => {
                let is_null = style == ScalarStyle::Plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                (if is_null { Value::Null } else { Value::Text(text.into_owned()) }, anchor)
            }
            Event::SequenceStart(anchor, None) => (Value::List(self.items(depth + 1)?), anchor),
            Event::MappingStart(anchor, None) => (Value::Map(self.entries(depth + 1)?), anchor),
            _ => return None,
        };

        let contains_anchor = match &value {
            Value::Null | Value::Text(_) => false,
            Value::List(items) => items.iter().any(|item| item.has_anchor),
            Value::Map(entries) => entries.values().any(|entry| entry.has_anchor),
        };
        // The parser numbers anchors from 1.
        let node = Node { value: Rc::new(value), has_anchor: anchor > 0 || contains_anchor };
        if anchor > 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Some(node)
    }

    fn items(&mut self, depth: usize) -> Option<Vec<Node>> {
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd => return Some(items),
                event => items.push(self.node(event, depth)?),
            }
        }
    }

    fn entries(&mut self, depth: usize) -> Option<BTreeMap<String, Node>> {
        let mut entries = BTreeMap::new();
        loop {
            let key = match self.event()? {
                Event::MappingEnd => return Some(entries),
                Event::Scalar(key, _, 0, None) => key.into_owned(),
                _ => return None,
            };
            let event = self.event()?;
            if entries.insert(key, self.node(event, depth)?).is_some() {
                return None;
            }
        }
    }
}
