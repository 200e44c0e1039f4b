//! `surehook endpoint set`: changes the settings of an endpoint.

use std::path::PathBuf;

use clap::Args;
use secrecy::SecretString;
use surehook_outbox::Database;
use surehook_outbox::http::PAGERDUTY;
use surehook_outbox::model::endpoint::{Endpoint, EndpointChange};
use surehook_outbox::store::{endpoints, options};

use super::{LimitArgs, Made, RoutingArgs, find, scope, show, split_url};
use crate::cli::CliError;
use crate::cli::delivery_options::DeliveryOptionArgs;
use crate::cli::output::{Out, count};
use crate::cli::values::{header_map, read_secret_file};
use crate::model::filter::PushFilter;
use crate::payload::formats::Format;
use crate::routing::{Routing, configure};

/// Options of `endpoint set`.
#[derive(Debug, Args)]
pub struct SetArgs {
    /// Its name or id
    name: String,
    /// Whose pushes: a repository, GROUP/* for all below a group, or * for all
    #[arg(long, value_name = "REPO")]
    repo: Option<String>,
    /// Events of this aggregate instead
    #[arg(long, value_name = "ID", conflicts_with = "repo")]
    aggregate: Option<String>,
    /// Where webhooks are POSTed
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Sign with this secret, at once and alone; better from a file
    #[arg(long, value_name = "SECRET")]
    secret: Option<String>,
    /// The same, read from a file (- is standard input)
    #[arg(long, value_name = "FILE", conflicts_with = "secret")]
    secret_file: Option<PathBuf>,
    /// Begin a rotation: sign with this second secret too, read from a file (- is standard input)
    #[arg(long, value_name = "FILE")]
    secret_next_file: Option<PathBuf>,
    /// End a rotation: the second secret becomes the only one
    #[arg(long, conflicts_with_all = ["secret", "secret_file", "secret_next_file"])]
    end_rotation: bool,
    /// Whether it may lead to a loopback or private address
    #[arg(long, value_name = "BOOL")]
    allow_private: Option<bool>,
    /// Whether the order of a repository's events is kept; between what waits now and what comes later there is none
    #[arg(long, value_name = "BOOL")]
    ordered: Option<bool>,
    /// Whether every attempt without an answer counts towards --max-unanswered
    #[arg(long, value_name = "BOOL")]
    count_every_silence: Option<bool>,
    /// Receive every event type again
    #[arg(long, conflicts_with = "event_types")]
    all_event_types: bool,
    /// Send no custom headers any more
    #[arg(long, conflicts_with = "headers")]
    no_headers: bool,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    delivery: DeliveryOptionArgs,
    /// Remove all filters first. Otherwise each filter option replaces only its own patterns
    #[arg(long, help_heading = "Filters")]
    no_filters: bool,
    #[command(flatten)]
    routing: RoutingArgs,
}

pub(super) async fn set(database: &Database, args: SetArgs, out: Out) -> Result<(), CliError> {
    let endpoint = find(database, &args.name).await?;
    let is_template = Format::parse(&endpoint.format) == Some(Format::Template);
    let changes_template = is_template && (args.url.is_some() || args.routing.has_template());
    let (url, path_template) = args.url.as_deref().map(split_url).transpose()?.unzip();
    let mut change = EndpointChange {
        url,
        scope: scope(database, args.repo, args.aggregate).await?,
        allow_private: args.allow_private,
        ordered: args.ordered,
        count_every_silence: args.count_every_silence,
        ..args.limits.change()
    };
    change.secret = match args.secret_file {
        Some(file) => Some(read_secret_file(file).await?),
        None => args.secret.map(SecretString::from),
    };
    if change.secret.is_some() {
        // Alone: what a rotation had begun with is not signed with any more.
        change.secret_next = Some(None);
    }
    if let Some(file) = args.secret_next_file {
        change.secret_next = Some(Some(read_secret_file(file).await?));
    }
    if args.end_rotation {
        let Some(next) = endpoint.secret_next else {
            return Err(CliError::new(
                format!("Endpoint {} has no second secret.", endpoint.name),
                "Begin a rotation with --secret-next-file.",
            ));
        };
        (change.secret, change.secret_next) = (Some(next), Some(None));
    }
    if args.all_event_types {
        change.event_types = Some(None);
    }
    if endpoint.format == PAGERDUTY && (change.event_types.is_some() || change.scope.is_some()) {
        return Err(CliError::new(
            format!("Endpoint {} speaks to PagerDuty, which is told of alerts and of nothing else.", endpoint.name),
            "For pushes add another one: surehook endpoint add NAME --repo REPO --url URL",
        ));
    }
    if args.no_headers {
        change.headers = Some(header_map(Vec::new()));
    }
    change.event_types = change.event_types.map(|types| configure::event_types(&endpoint.format, types)).transpose()?;
    let delivery = args.delivery.change().await?;

    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = endpoints::set_in(&transaction, &endpoint.endpoint_id.to_string(), change).await?;
    options::set(&transaction, endpoint.endpoint_id, &delivery).await?;
    let mut routing = Routing::load(&transaction, endpoint.endpoint_id).await?;
    if args.no_filters {
        routing.filter = PushFilter::default();
    }
    routing.template.path = path_template.unwrap_or(routing.template.path);
    args.routing.apply(&mut routing)?;
    let mut warnings = configure::save(&transaction, &endpoint, &routing).await?;
    transaction.commit().await?;
    drop(session);

    if changes_template {
        warnings.extend(render_undelivered(database, &endpoint).await?);
    }
    show(database, endpoint, Made { warnings, ..Made::default() }, out).await
}

/// Applies the new templates to undelivered webhooks, and says what is left for the operator to do.
async fn render_undelivered(database: &Database, endpoint: &Endpoint) -> Result<Vec<String>, CliError> {
    let result = configure::render_undelivered(database, endpoint.endpoint_id).await?;
    let mut warnings = Vec::new();
    if result.dead_letters > 0 {
        let letters = count(result.dead_letters, "dead letter was", "dead letters were");
        warnings.push(format!(
            "{letters} rendered again but not sent. Run: surehook dlq replay --endpoint {}",
            endpoint.name
        ));
    }
    if result.failed > 0 {
        let webhooks = count(result.failed, "undelivered webhook", "undelivered webhooks");
        warnings.push(format!("{webhooks} could not be rendered with the new template, and did not change."));
    }
    Ok(warnings)
}
