//! Form controls with their labels and hints.

use maud::{Html, html};
use surehook_app::AppError;

/// Describes a control. Its name is also its id, and must be unique on the page.
#[derive(Clone, Copy, Default)]
pub(crate) struct Field<'a> {
    name: &'a str,
    label: &'a str,
    hint: Option<&'a str>,
    example: Option<&'a str>,
    suggestions: &'a [String],
    is_required: bool,
    error: Option<&'a AppError>,
}

impl<'a> Field<'a> {
    pub(crate) fn new(name: &'a str, label: &'a str) -> Self {
        Self { name, label, ..Self::default() }
    }

    pub(crate) fn hint(self, hint: &'a str) -> Self {
        Self { hint: Some(hint), ..self }
    }

    pub(crate) fn example(self, example: &'a str) -> Self {
        Self { example: Some(example), ..self }
    }

    pub(crate) fn suggest(self, suggestions: &'a [String]) -> Self {
        Self { suggestions, ..self }
    }

    pub(crate) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// For a text field in a form that no script submits.
    pub(crate) fn error(self, error: Option<&'a AppError>) -> Self {
        Self { error, ..self }
    }

    pub(crate) fn input(self, value: &str) -> Html {
        self.typed_input("text", value)
    }

    pub(crate) fn number(self, value: &str) -> Html {
        self.typed_input("number", value)
    }

    pub(crate) fn password(self) -> Html {
        self.typed_input("password", "")
    }

    pub(crate) fn textarea(self, value: &str) -> Html {
        self.labeled(html! {
            textarea id=(self.name) name=(self.name) rows="3" placeholder=[self.example] required[self.is_required]
                spellcheck="false" aria-describedby=[self.hint_id()] { (value) }
        })
    }

    /// `options` are values and labels.
    pub(crate) fn select(self, chosen: &str, options: &[(&str, &str)]) -> Html {
        self.labeled(html! {
            select id=(self.name) name=(self.name) aria-describedby=[self.hint_id()] {
                @for (value, label) in options { option value=(value) selected[*value == chosen] { (label) } }
            }
        })
    }

    pub(crate) fn checkbox(self, is_checked: bool) -> Html {
        html! {
            div.checkbox {
                input type="checkbox" id=(self.name) name=(self.name) checked[is_checked]
                    aria-describedby=[self.hint_id()];
                label for=(self.name) { (self.label) }
                (self.hint_text())
            }
        }
    }

    fn typed_input(self, kind: &str, value: &str) -> Html {
        let list = (!self.suggestions.is_empty()).then(|| format!("{}-suggestions", self.name));
        let descriptions = Vec::from_iter(self.error.map(|_| "problem".to_owned()).into_iter().chain(self.hint_id()));
        let described_by = (!descriptions.is_empty()).then(|| descriptions.join(" "));
        let invalid = self.error.map(|_| "true");
        self.labeled(html! {
            input type=(kind) id=(self.name) name=(self.name) value=(value) placeholder=[self.example]
                required[self.is_required] aria-describedby=[described_by] aria-invalid=[invalid]
                autocomplete="off" autocapitalize="off" spellcheck="false" list=[list.as_ref()];
            @if let Some(id) = &list { datalist id=(id) { @for text in self.suggestions { option value=(text) {} } } }
        })
    }

    fn labeled(self, control: Html) -> Html {
        html! {
            div.field {
                label for=(self.name) { (self.label) }
                (control)
                (self.hint_text())
                @if let Some(error) = self.error { (super::problem(error)) }
            }
        }
    }

    fn hint_text(self) -> Html {
        html! { @if let Some(hint) = self.hint { small id=[self.hint_id()] { (hint) } } }
    }

    fn hint_id(self) -> Option<String> {
        self.hint.map(|_| format!("{}-hint", self.name))
    }
}
