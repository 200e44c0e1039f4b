//! Compiles and evaluates one template with MiniJinja. Call it through the sandbox, which limits memory and time.

use std::borrow::Cow;
use std::sync::Arc;

use minijinja::{Environment, UndefinedBehavior};
use serde::{Deserialize, Serialize};

use super::filters::Syntax;
use super::markup::{self, Origins, rewrite};
use super::output::Output;
use super::{Context, data, filters};

/// Instructions per rendering: enough to loop over every file of the largest payload.
const FUEL: u64 = 500_000;
/// A template that tracks its own text runs more instructions for the same work.
const TRACKING_FUEL: u64 = 2 * FUEL;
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
        let origins = Arc::new(Origins::default());
        let mut output = Output::new(syntax.clone(), Arc::clone(&values), Arc::clone(&origins));
        // In any other syntax, `| safe` has never had an effect.
        let has_markup = matches!(syntax, Syntax::Json | Syntax::Url);
        let tracking_source = has_markup.then(|| rewrite::with_tracking(&self.source)).flatten();
        let is_tracking = tracking_source.is_some();
        let mut environment = Environment::new();
        environment.set_fuel(Some(if is_tracking { TRACKING_FUEL } else { FUEL }));
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        filters::install(&mut environment, syntax, &values);
        if is_tracking {
            markup::filters::install(&mut environment, syntax, &values, &origins);
        }
        environment.set_formatter(move |out, _, value| {
            // The final output takes the current value at any write. A block that is being captured leaves it.
            values.set_current(Some(value.clone()));
            out.write_str("")?;
            if values.set_current(None).is_some() {
                let with_holes = is_tracking.then(|| origins.capture(value)).flatten();
                out.write_str(&with_holes.unwrap_or_else(|| values.text(value)))?;
            }
            Ok(())
        });
        let source = tracking_source.as_deref().unwrap_or(&self.source);
        let template = environment.template_from_named_str(&self.name, source).map_err(describe)?;
        template.render_captured_to(variables, &mut output).map_err(describe)?;
        Ok(output.finish())
    }
}

fn describe(error: minijinja::Error) -> String {
    std::error::Error::source(&error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
