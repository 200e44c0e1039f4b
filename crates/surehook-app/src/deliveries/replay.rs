//! Sends webhooks again: one dead letter, many through a job, or a delivery in any state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::jobs::{NewReplay, create_replay};
use surehook_outbox::store::operate::{
    self, DeadLetterCount, DeadLetterReason, DeadLetterSelection, DeliveryStatus, HeadOutcome, ReplaySettings,
    Replayed, overtaken,
};
use utoipa::ToSchema;
use uuid::Uuid;

use super::dead_letters::{self, DeadLetterQuery};
use super::next_steps::{dead_letter, describe_newer};
use crate::builds::prepare_redelivery;
use crate::jobs::{self, StartedJob};
use crate::lookup::ids;
use crate::{App, AppError, deployments};

/// Options of a replay or redelivery.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReplayOptions {
    /// Send it even if it is outdated by a higher tag or a newer event of its ref or pull request, or an earlier replay was delivered.
    /// For one delivery at a deploy hook, this is a rollback, and implies `new_id`.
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
    /// A newer event with its ordering key was delivered to the endpoint, or is queued ahead of it.
    pub is_overtaken: bool,
}

/// A delivery that is sent again.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct QueuedRedelivery {
    /// The id under which it is sent.
    pub delivery_id: Uuid,
    /// The original id.
    pub redelivery_of: Uuid,
    /// `queued`, or `due` if it was still pending. It then keeps its id and its place, and its lane is retried now.
    /// A paused endpoint gets either only after it is resumed.
    pub result: String,
    /// The number of deliveries ahead of it in its lane.
    pub ahead: i64,
    /// A newer event with its ordering key was delivered to the endpoint, or is queued ahead of it.
    pub is_overtaken: bool,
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
    pub outdated: i64,
    /// Those that would be skipped, by reason: `outdated`, `endpoint_removed` or `body_missing`.
    pub skipped: BTreeMap<String, i64>,
    /// The matching dead letters that a newer event with their ordering key has overtaken.
    pub overtaken: i64,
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

        queued(id, outcome, &options)?.ok_or_else(|| dead_letters::not_found(id))
    };
    let (delivery_id, ahead) = app.audited("dead_letter.replay", id, json!(options), change).await?;
    app.wake_workers().await;
    let replaces = (delivery_id != id).then_some(id);
    let is_overtaken = overtaken::is_overtaken(&app.database, delivery_id).await?;
    Ok(QueuedReplay { delivery_id, replaces, result: "replaying".into(), ahead, is_overtaken })
}

/// Sends a delivery again, whatever its state. A finished one is queued again, and a pending one is retried now. A dead
/// letter that was replayed under a new id stands for that replay.
pub async fn redeliver(app: &App, id: Uuid, options: ReplayOptions) -> Result<QueuedRedelivery, AppError> {
    let change = async {
        let id = latest_id(app, id).await?;
        let delivery_ids = Box::pin(prepare_redelivery(&app.database, id)).await?;

        // A rollback needs a new id, so a pending delivery is refused for one.
        let outcome = match Box::pin(deployments::resend(&app.database, id, &delivery_ids, options.force)).await? {
            Some(rollback) => rollback,
            None => match queue_again(app, id, delivery_ids, &options).await? {
                Replayed::AlreadyReplaying => return Ok((id, retry_lane(app, id).await?, "due")),
                outcome => outcome,
            },
        };
        let (delivery_id, ahead) = queued(id, outcome, &options)?.ok_or_else(|| ids::delivery_not_found(id))?;
        Ok::<_, AppError>((delivery_id, ahead, "queued"))
    };
    let (delivery_id, ahead, result) = app.audited("delivery.redeliver", id, json!(options), change).await?;
    app.wake_workers().await;
    let is_overtaken = overtaken::is_overtaken(&app.database, delivery_id).await?;
    Ok(QueuedRedelivery { delivery_id, redelivery_of: id, result: result.into(), ahead, is_overtaken })
}

/// Follows a dead letter through its replays under new ids.
async fn latest_id(app: &App, mut id: Uuid) -> Result<Uuid, AppError> {
    while let Some(new_id) = dead_letter(app, id).await?.and_then(|letter| letter.replaced_by) {
        id = new_id;
    }
    Ok(id)
}

/// Queues these deliveries of one event, and returns the outcome for `asked`.
async fn queue_again(
    app: &App,
    asked: Uuid,
    delivery_ids: Vec<Uuid>,
    options: &ReplayOptions,
) -> Result<Replayed, AppError> {
    let mut outcome = Replayed::Unknown;
    for delivery_id in delivery_ids {
        let result = operate::redeliver(&app.database, delivery_id, &ReplaySettings::from(options)).await?;
        if delivery_id == asked {
            outcome = result;
        }
    }
    Ok(outcome)
}

/// Retries the head of a pending delivery's lane, which may be that delivery. Returns the number of deliveries ahead of it.
async fn retry_lane(app: &App, id: Uuid) -> Result<i64, AppError> {
    let (head, ahead, outcome) = match operate::retry_now(&app.database, id).await? {
        HeadOutcome::Behind { head: Some(head), ahead } => {
            (head, ahead, operate::retry_now(&app.database, head).await?)
        }
        outcome => (id, 0, outcome),
    };
    match outcome {
        // A worker is sending it, or has just done so.
        HeadOutcome::Leased { .. } | HeadOutcome::Ended(DeliveryStatus::Published | DeliveryStatus::Skipped) => {}
        HeadOutcome::Ended(DeliveryStatus::Failed) if head != id => {
            return Err(AppError::conflict(format!("Delivery {id} is queued behind the dead letter {head}."))
                .hint(format!("See: surehook delivery explain {head}")));
        }
        outcome => super::require_done(head, outcome, String::new())?,
    }
    Ok(ahead)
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
    let selection = DeadLetterSelection::new(&replay.filter, request.filter.cause.as_deref());
    let overtaken = Some(overtaken::count_letters(&app.database, &selection).await?);
    let change = create_replay(&app.database, &replay, request.filter.cause.as_deref());
    let job = app.audited_creation("dead_letter.replay_many", details, change, |job| job.job_id).await?;
    Ok(StartedJob { overtaken, ..jobs::started(app, job).await? })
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
        overtaken: overtaken::count_letters(&app.database, &filter).await?,
        counts: counts.into_iter().map(Into::into).collect(),
    })
}

/// Returns the queued id and the number of deliveries ahead of it, or `None` for an unknown id.
fn queued(id: Uuid, outcome: Replayed, options: &ReplayOptions) -> Result<Option<(Uuid, i64)>, AppError> {
    let new_id = if options.new_id { " --new-id" } else { "" };
    let force = format!("To send it anyway, run: surehook delivery redeliver {id} --force{new_id}");
    let (message, hint) = match outcome {
        Replayed::Appended { delivery_id, ahead } => return Ok(Some((delivery_id, ahead))),
        Replayed::Revived { delivery_id } => return Ok(Some((delivery_id, 0))),
        Replayed::Unknown => return Ok(None),
        Replayed::AlreadyReplaying => (
            format!("Delivery {id} is still pending."),
            format!(
                "To send it now, use `surehook delivery redeliver {id}`. \
                 Find out why it waits with: surehook delivery explain {id}"
            ),
        ),
        Replayed::AlreadyDelivered => (
            format!("A replay of {id} has already been delivered."),
            format!("To send it again, run: surehook delivery redeliver {id}{new_id}"),
        ),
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
