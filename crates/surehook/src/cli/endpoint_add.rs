//! `surehook endpoint add`: a new endpoint, and what it is told of from before.

use clap::Args;
use surehook_outbox::Database;
use surehook_outbox::model::endpoint::{EndpointChange, Scope};
use surehook_outbox::store::endpoints::{self, NewEndpoint};
use surehook_outbox::store::jobs::create_backfill_in;
use surehook_outbox::store::options;

use super::delivery_options::DeliveryOptionArgs;
use super::endpoint::{LimitArgs, Made, RoutingArgs, scope, show, split_url};
use super::output::Out;
use super::values::{SecretArgs, Since, parse_since};
use super::{CliError, backfill};
use crate::payload::formats::Format;
use crate::routing::{Routing, configure};
use crate::store::watch::ALERT_EVENT;

/// Where PagerDuty takes events.
const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";

/// Options of `endpoint add`.
#[derive(Debug, Args)]
pub struct AddArgs {
    /// What it is called: letters, digits, . _ -
    name: String,
    /// Whose pushes: a repository, GROUP/* for all below a group, or * for all
    #[arg(long, value_name = "REPO", required_unless_present_any = ["aggregate", "alerts"])]
    repo: Option<String>,
    /// Events of this aggregate instead, where events do not come from repositories
    #[arg(long, value_name = "ID", conflicts_with = "repo")]
    aggregate: Option<String>,
    /// Alerts instead: dead letters, storage in doubt, deliveries that wait too long
    #[arg(long, conflicts_with_all = ["repo", "aggregate", "event_types"])]
    alerts: bool,
    /// Where webhooks are POSTed: http:// or https://. Its path and query may be a template [default with --format pagerduty: PagerDuty's address]
    #[arg(long, value_name = "URL", required_unless_present = "alerts")]
    url: Option<String>,
    #[command(flatten)]
    secret: SecretArgs,
    /// The kind of request to send. pagerduty is for --alerts, with the routing key as its secret [default: native, or template if one is given]
    #[arg(long, value_name = "FORMAT", ignore_case = true, value_parser = Format::ALL.map(Format::as_str))]
    format: Option<String>,
    /// It is meant to lead to a loopback or private address
    #[arg(long)]
    allow_private: bool,
    /// Do not keep the order of a repository's events: each goes out at once
    #[arg(long)]
    unordered: bool,
    /// Count every attempt without an answer towards --max-unanswered, also while nothing gets through (the textbook rule)
    #[arg(long)]
    count_every_silence: bool,
    /// Tell it first of the events since then that it would have been told of: how long ago (7d), or a time
    #[arg(long, value_name = "TIME", value_parser = parse_since, conflicts_with = "alerts")]
    backfill: Option<Since>,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    delivery: DeliveryOptionArgs,
    #[command(flatten)]
    routing: RoutingArgs,
}

pub(super) async fn add(database: &Database, args: AddArgs, out: Out) -> Result<(), CliError> {
    let secret = args.secret.read().await?;
    let was_made = secret.is_none();
    let (url, path_template) = args.url.as_deref().map(split_url).transpose()?.unzip();
    let mut routing = Routing::default();
    routing.template.path = path_template.flatten();
    let has_template = routing.template.path.is_some() || args.routing.has_template();
    args.routing.apply(&mut routing)?;
    let default_format = if has_template { Format::Template } else { Format::Native };
    let format = args.format.as_deref().and_then(Format::parse).unwrap_or(default_format);
    if args.alerts && matches!(format, Format::Forge(_)) {
        return Err(CliError::new(
            format!("The {} format cannot carry alerts.", format.as_str()),
            "Use --format native, slack, template or pagerduty.",
        ));
    }
    let is_pagerduty = format == Format::PagerDuty;
    if is_pagerduty && !args.alerts {
        return Err(CliError::new("PagerDuty is told of alerts, not of pushes.", "Add --alerts instead of --repo."));
    }
    if is_pagerduty && was_made {
        return Err(CliError::new(
            "PagerDuty needs a routing key.",
            "Give the integration's key with --secret-file, or in SUREHOOK_SECRET.",
        ));
    }
    let Some(url) = url.or_else(|| is_pagerduty.then(|| PAGERDUTY_URL.to_owned())) else {
        return Err(CliError::new(
            "An endpoint needs --url.",
            "Say where alerts are POSTed, or choose --format pagerduty.",
        ));
    };
    let scope = match scope(database, args.repo, args.aggregate).await? {
        Some(scope) => scope,
        None if args.alerts => Scope::All,
        None => return Err(CliError::new("An endpoint needs --repo.", "Name a repository, GROUP/* or *.")),
    };
    let limits = args.limits.change();
    let event_types = match limits.event_types.clone() {
        _ if args.alerts => Some(vec![ALERT_EVENT.to_owned()]),
        Some(requested) => configure::event_types(format.as_str(), requested)?,
        None => configure::default_event_types(format),
    };
    let settings = EndpointChange {
        allow_private: Some(args.allow_private),
        ordered: Some(!args.unordered),
        count_every_silence: Some(args.count_every_silence),
        event_types: Some(event_types),
        ..limits
    };
    let new =
        NewEndpoint { secret, format: format.as_str().into(), settings, ..NewEndpoint::new(args.name, url, scope) };
    let delivery = args.delivery.change().await?;
    let wanted = match args.backfill {
        Some(since) => Some(backfill::wanted(database, since).await?),
        None => None,
    };

    // One transaction, so that no event meets the endpoint without its filter or ahead of its backfill.
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = endpoints::add_in(&transaction, new).await?;
    options::set(&transaction, endpoint.endpoint_id, &delivery).await?;
    let warnings = configure::save(&transaction, &endpoint, &routing).await?;
    let job = match &wanted {
        Some(wanted) => Some(create_backfill_in(&transaction, &endpoint, wanted).await?),
        None => None,
    };
    transaction.commit().await?;
    drop(session);

    let secret = was_made.then(|| endpoint.secret.clone());
    show(database, endpoint, Made { secret, job, warnings }, out).await
}
