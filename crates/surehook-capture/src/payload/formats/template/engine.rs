//! Compiles and evaluates one template with MiniJinja. Call it through the sandbox, which limits memory and time.

use std::borrow::Cow;
use std::sync::Arc;

use minijinja::{Environment, UndefinedBehavior};
use serde::{Deserialize, Serialize};

use super::output::{Output, Syntax};
use super::{Context, data, filters};

/// Instructions per rendering: enough to loop over every file of the largest payload.
const FUEL: u64 = 500_000;
/// An error can quote a value.
const ERROR_BYTES_MAX: usize = 1000;

/// A template, and what to do with it.
#[derive(Serialize, Deserialize)]
pub(super) struct Job<'a> {
    /// Appears in errors.
    pub(super) name: Cow<'a, str>,
    pub(super) source: Cow<'a, str>,
    pub(super) task: Task<'a>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Task<'a> {
    /// Checks the syntax, and lists the variables that the template reads, one per line.
    ListVariables,
    /// Produces the text. The template can read the context and nothing else.
    Render(Syntax, Cow<'a, Context>),
}

impl Job<'_> {
    pub(super) fn run(&self) -> Result<String, String> {
        let result = match &self.task {
            Task::ListVariables => self.list_variables(),
            Task::Render(syntax, context) => self.render(syntax, context),
        };
        result.map_err(|error| error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned())
    }

    fn list_variables(&self) -> Result<String, String> {
        let environment = Environment::new();
        let template = environment.template_from_named_str(&self.name, &self.source).map_err(describe)?;
        let mut variables = Vec::from_iter(template.undeclared_variables(false));
        variables.retain(|variable| environment.globals().all(|(global, _)| global != variable));
        Ok(variables.join("\n"))
    }

    fn render(&self, syntax: &Syntax, context: &Context) -> Result<String, String> {
        let (variables, numbers) = data::read(context).map_err(|error| format!("cannot read the payload: {error}"))?;
        let values = Arc::new(filters::Values::new(numbers, &self.source));
        let mut output = Output::new(syntax.clone(), Arc::clone(&values));
        let mut environment = Environment::new();
        environment.set_fuel(Some(FUEL));
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        filters::install(&mut environment, syntax, &values);
        environment.set_formatter(move |out, _, value| {
            values.set_current(Some(value.clone()));
            let written = out.write_str(&values.text(value));
            values.set_current(None);
            Ok(written?)
        });
        let template = environment.template_from_named_str(&self.name, &self.source).map_err(describe)?;
        template.render_captured_to(variables, &mut output).map_err(describe)?;
        Ok(output.finish())
    }
}

fn describe(error: minijinja::Error) -> String {
    std::error::Error::source(&error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
