//! Sends webhooks again: one dead letter, many through a job, or any finished delivery.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::jobs::{NewReplay, create_replay};
use surehook_outbox::store::operate::{
    self, DeadLetterCount, DeadLetterReason, DeadLetterSelection, ReplaySettings, Replayed,
};
use utoipa::ToSchema;
use uuid::Uuid;

use super::dead_letters::{self, DeadLetterQuery};
use super::next_steps::describe_newer;
use crate::builds::prepare_redelivery;
use crate::jobs::{self, StartedJob};
use crate::lookup::ids;
use crate::{App, AppError, deployments};

/// Options of a replay or redelivery.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReplayOptions {
    /// Send it even if it is outdated by a higher tag or a newer event of its ref or pull request, or an earlier replay was delivered.
    /// For one delivery at an endpoint that sends `latest` or `if-passed`, this is a rollback, and implies `new_id`.
    pub force: bool,
    /// Use a new delivery id, so that a receiver that drops duplicates processes it again.
    pub new_id: bool,
}

impl From<&ReplayOptions> for ReplaySettings {
    fn from(options: &ReplayOptions) -> Self {
        Self { subject_of: (!options.force).then_some(subject_of), new_id: options.new_id }
    }
}

/// A request to replay many dead letters.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BulkReplay {
    pub filter: DeadLetterQuery,
    pub options: ReplayOptions,
    /// Maximum dead letters per second, from 1 to 100,000. The default is 100.
    pub rate: Option<i32>,
}

/// A dead letter that has been queued again.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct QueuedReplay {
    /// The id under which it is sent.
    pub delivery_id: Uuid,
    /// The original id, if it has a new one.
    pub replaces: Option<Uuid>,
    /// Always `replaying`.
    pub result: String,
    /// The number of deliveries ahead of it in its lane.
    pub ahead: i64,
}

/// A finished delivery that has been queued again.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct QueuedRedelivery {
    /// The id under which it is sent.
    pub delivery_id: Uuid,
    /// The original id.
    pub redelivery_of: Uuid,
    /// Always `queued`.
    pub result: String,
    /// The number of deliveries ahead of it in its lane.
    pub ahead: i64,
}

/// The outcome that a bulk replay would have now.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReplayPreview {
    /// Always true.
    pub dry_run: bool,
    /// Dead letters that match the filter.
    pub letters: i64,
    /// Those that would be replayed.
    pub replayable: i64,
    /// The outdated ones among those, which only `force` replays.
    #[serde(default)]
    pub outdated: i64,
    /// Those that would be skipped, by reason: `outdated`, `endpoint_removed` or `body_missing`.
    pub skipped: BTreeMap<String, i64>,
    /// The matching dead letters by endpoint and reason.
    pub counts: Vec<DeadLetterGroup>,
}

row_view! {
    /// The number of dead letters with one endpoint and reason.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct DeadLetterGroup from (group: DeadLetterCount) {
        pub endpoint_id: Uuid,
        pub endpoint_name: String,
        #[schema(value_type = String)]
        pub reason: DeadLetterReason,
        pub letters: i64,
    }
}

/// Queues a dead letter again.
pub async fn one(app: &App, id: Uuid, options: ReplayOptions) -> Result<QueuedReplay, AppError> {
    let change = async {
        let outcome = match Box::pin(deployments::resend(&app.database, id, &[id], options.force)).await? {
            Some(outcome) => outcome,
            None => operate::replay(&app.database, id, &ReplaySettings::from(&options)).await?,
        };

        queued(id, outcome, "dlq replay", &options)?.ok_or_else(|| dead_letters::not_found(id))
    };
    let (delivery_id, ahead) = app.audited("dead_letter.replay", id, json!(options), change).await?;
    app.wake_workers().await;
    Ok(QueuedReplay { delivery_id, replaces: (delivery_id != id).then_some(id), result: "replaying".into(), ahead })
}

/// Queues a published, skipped or failed delivery again.
pub async fn redeliver(app: &App, id: Uuid, options: ReplayOptions) -> Result<QueuedRedelivery, AppError> {
    let change = async {
        let delivery_ids = Box::pin(prepare_redelivery(&app.database, id)).await?;
        if let Some(outcome) = Box::pin(deployments::resend(&app.database, id, &delivery_ids, options.force)).await? {
            return queued(id, outcome, "delivery redeliver", &options)?.ok_or_else(|| ids::delivery_not_found(id));
        }

        let mut outcome = Replayed::Unknown;
        for delivery_id in delivery_ids {
            let result = operate::redeliver(&app.database, delivery_id, &ReplaySettings::from(&options)).await?;
            if delivery_id == id {
                outcome = result;
            }
        }

        queued(id, outcome, "delivery redeliver", &options)?.ok_or_else(|| ids::delivery_not_found(id))
    };
    let (delivery_id, ahead) = app.audited("delivery.redeliver", id, json!(options), change).await?;
    app.wake_workers().await;
    Ok(QueuedRedelivery { delivery_id, redelivery_of: id, result: "queued".into(), ahead })
}

/// Creates a job that replays the matching dead letters, oldest event first.
pub async fn start(app: &App, request: BulkReplay) -> Result<StartedJob, AppError> {
    let details = json!(request);
    let replay = NewReplay {
        rate: jobs::rate(request.rate)?,
        filter: request.filter.resolve_bulk(app).await?,
        anyway: request.options.force,
        new_ids: request.options.new_id,
    };
    let change = create_replay(&app.database, &replay, request.filter.cause.as_deref());
    let job = app.audited_creation("dead_letter.replay_many", details, change, |job| job.job_id).await?;
    jobs::started(app, job).await
}

/// Counts what [`start`] would replay and skip. It checks every matching dead letter, and changes nothing.
pub async fn preview(app: &App, request: BulkReplay) -> Result<ReplayPreview, AppError> {
    jobs::rate(request.rate)?;
    let filter = DeadLetterSelection::new(&request.filter.resolve_bulk(app).await?, request.filter.cause.as_deref());
    let counts = operate::count_selected(&app.database.session().await?, &filter).await?;
    let mut preview = operate::preview_replay(&app.database, &filter, Some(subject_of)).await?;
    let outdated = if request.options.force { preview.skipped.remove("outdated").unwrap_or(0) } else { 0 };
    Ok(ReplayPreview {
        dry_run: true,
        letters: counts.iter().map(|group| group.letters).sum(),
        replayable: preview.replayable + outdated,
        outdated,
        skipped: preview.skipped,
        counts: counts.into_iter().map(Into::into).collect(),
    })
}

/// Returns the queued id and the number of deliveries ahead of it, or `None` for an unknown id.
fn queued(
    id: Uuid,
    outcome: Replayed,
    command: &str,
    options: &ReplayOptions,
) -> Result<Option<(Uuid, i64)>, AppError> {
    let new_id = if options.new_id { " --new-id" } else { "" };
    let force = format!("To send it anyway, run: surehook {command} {id} --force{new_id}");
    let (message, hint) = match outcome {
        Replayed::Appended { delivery_id, ahead } => return Ok(Some((delivery_id, ahead))),
        Replayed::Revived { delivery_id } => return Ok(Some((delivery_id, 0))),
        Replayed::Unknown => return Ok(None),
        Replayed::AlreadyReplaying => (
            format!("Delivery {id} is still pending."),
            format!(
                "To send it now, use `surehook delivery retry {id}`. \
                 Find out why it waits with: surehook delivery explain {id}"
            ),
        ),
        Replayed::AlreadyDelivered => (format!("A replay of {id} has already been delivered."), force),
        Replayed::AlreadyReplaced { by } => (
            format!("Delivery {id} was replayed under a new id."),
            format!("See: surehook dlq show {}", by.unwrap_or(id)),
        ),
        Replayed::Outdated { by, published, subject } => {
            let newer = describe_newer(&subject, by, published);
            let dismiss = format!("If it is a dead letter that is not needed, run: surehook dlq dismiss {id}");
            (format!("{newer}, so this one would arrive out of order."), format!("{force}\n{dismiss}"))
        }
        Replayed::EndpointRemoved => {
            (format!("The endpoint of delivery {id} was removed."), super::REMOVED_ENDPOINT_HINT.into())
        }
        Replayed::BodyMissing => (
            format!("The body of delivery {id} is no longer stored."),
            "Only events within the retention period can be sent again.".into(),
        ),
    };
    Err(AppError::conflict(message).hint(hint))
}
