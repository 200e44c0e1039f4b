//! Filter and template options shared by `endpoint add` and `endpoint set`.

use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::app::endpoints::EndpointSettings;
use crate::cli::CliError;
use crate::cli::filter::RefFilterArgs;
use crate::model::filter::Pattern;
use crate::payload::formats::template::SOURCE_BYTES_MAX;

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
    /// Adds these options to `settings`. Reads the template file.
    pub(in crate::cli) fn apply(self, settings: &mut EndpointSettings) -> Result<(), CliError> {
        let globs = |given: Vec<Pattern>| (!given.is_empty()).then(|| given.into_iter().map(String::from).collect());
        let refs = self.refs.into_filter();
        settings.branches = globs(refs.branches);
        settings.tags = globs(refs.tags);
        settings.refs = globs(refs.refs);
        settings.paths = globs(self.paths);
        settings.skip_ci = self.skip_ci;
        settings.body_template = self.template_file.as_deref().map(read_template).transpose()?.or(self.template);
        settings.content_type = self.content_type;
        Ok(())
    }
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
