//! Filter and template options shared by `endpoint add` and `endpoint set`.

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::cli::CliError;
use crate::cli::filter::RefFilterArgs;
use crate::model::filter::Pattern;
use crate::payload::formats::template::{self, SOURCE_BYTES_MAX};
use crate::routing::Routing;
use crate::routing::configure::ConfigureError;

/// Which pushes an endpoint receives, and how its requests are built.
#[derive(Debug, Args)]
pub(in crate::cli) struct RoutingArgs {
    #[command(flatten)]
    refs: RefFilterArgs,
    /// Only pushes that change a file or directory that matches this glob; '!GLOB' excludes. May be repeated
    #[arg(long = "path", value_name = "GLOB", value_parser = Pattern::path, help_heading = "Filters")]
    paths: Vec<Pattern>,
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "Filters")]
    #[arg(help = "Skip pushes made with -o ci.skip, or whose head commit says [skip ci]")]
    skip_ci: Option<bool>,
    /// A Jinja template for the request body, such as '{"commit": "{{ after }}"}'
    #[arg(long, alias = "body-template", value_name = "TEXT", help_heading = "Templates")]
    template: Option<String>,
    /// Read the body template from this file
    #[arg(long, value_name = "FILE", conflicts_with = "template", help_heading = "Templates")]
    template_file: Option<PathBuf>,
    /// The media type of the body, which also determines how values are escaped [default: application/json]
    #[arg(long, value_name = "TYPE", help_heading = "Templates")]
    content_type: Option<String>,
}

impl RoutingArgs {
    /// Whether a template option was given.
    pub(in crate::cli) fn has_template(&self) -> bool {
        self.template.is_some() || self.template_file.is_some() || self.content_type.is_some()
    }

    /// Replaces the settings whose options were given.
    pub(in crate::cli) fn apply(self, Routing { filter, template }: &mut Routing) -> Result<(), CliError> {
        let refs = self.refs.into_filter();
        for (stored, given) in [
            (&mut filter.refs.branches, refs.branches),
            (&mut filter.refs.tags, refs.tags),
            (&mut filter.refs.refs, refs.refs),
            (&mut filter.paths, self.paths),
        ] {
            if !given.is_empty() {
                *stored = given;
            }
        }
        filter.skip_ci = self.skip_ci.unwrap_or(filter.skip_ci);
        let from_file = self.template_file.as_deref().map(read_template).transpose()?;
        template.body = from_file.or(self.template).or(template.body.take());
        template.content_type = self.content_type.or(template.content_type.take());
        Ok(())
    }
}

/// Splits the value of `--url` into the endpoint's URL and the template for its path, if it has one.
pub(in crate::cli) fn split_url(url: &str) -> Result<(String, Option<String>), CliError> {
    let (url, path) = template::split_url(url.trim()).map_err(ConfigureError::InvalidTemplate)?;
    Ok((url.to_owned(), path))
}

fn read_template(path: &Path) -> Result<String, CliError> {
    let mut text = String::new();
    // Reads past the limit, so that validation rejects a file that is too long.
    std::fs::File::open(path)
        .and_then(|file| file.take(2 * SOURCE_BYTES_MAX as u64).read_to_string(&mut text))
        .map_err(|error| {
            CliError::new(
                format!("Cannot read {}: {error}.", path.display()),
                "Give --template-file a UTF-8 text file.",
            )
        })?;
    Ok(text.strip_prefix('\u{feff}').unwrap_or(&text).to_owned())
}

impl From<ConfigureError> for CliError {
    fn from(error: ConfigureError) -> Self {
        let problem = error.to_string();
        let advice = match error {
            ConfigureError::Database(error) => return error.into(),
            ConfigureError::UnknownEventType { known, .. } => &format!("Choose from: {}.", known.join(", ")),
            ConfigureError::FilterWithoutPushes => "Remove --branch, --tag, --ref, --path and --skip-ci.",
            ConfigureError::TemplateInOtherFormat(_) => "Add an endpoint with --format template.",
            ConfigureError::TemplateMissing => "Give --template or --template-file, or use {{ variables }} in --url.",
            ConfigureError::InvalidTemplate(_) => {
                "See docs/templates.md for the variables. A body that is not JSON needs --content-type."
            }
        };
        Self::new(problem, advice)
    }
}
