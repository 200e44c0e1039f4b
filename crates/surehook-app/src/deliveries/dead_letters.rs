//! Lists, shows and dismisses dead letters. The `replay` module sends them again.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_core::model::json::Document;
use surehook_core::model::outcome::failure::CauseKind;
use surehook_core::model::outcome::permit::DeliveryAction;
pub use surehook_outbox::store::operate::DeadLetterState;
use surehook_outbox::store::operate::bodies::load_letter_body;
use surehook_outbox::store::operate::{
    self, DeadLetter, DeadLetterFilter, DeadLetterReason, DeadLetterSelection, Dismissed,
};
use utoipa::ToSchema;
use uuid::Uuid;

use super::AttemptView;
use super::next_steps::{self, Diagnosis};
use super::permission::{Examined, late_refusal};
use crate::lookup::filters;
use crate::outcomes::sql::deliveries;
use crate::pushes::labels::{PushSummary, Pushes};
use crate::time::{self, TimeSpec};
use crate::{App, AppError, Page, PageRequest};

/// Selects dead letters. All conditions that are set must match.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DeadLetterQuery {
    /// `dead`, `replaying`, `delivered`, `replaced` or `dismissed`. Bulk changes apply only to `dead`.
    #[schema(value_type = Option<String>)]
    pub state: Option<DeadLetterState>,
    /// An endpoint's name or id.
    pub endpoint: Option<String>,
    /// A repository name.
    pub repository: Option<String>,
    /// An aggregate id, instead of `repository`.
    pub aggregate_id: Option<String>,
    /// `max_attempts`, `max_unanswered`, `max_age`, `row_missing`, `crashed_worker` or `outdated`.
    #[schema(value_type = Option<String>)]
    pub reason: Option<DeadLetterReason>,
    /// The class of the last failure: `http_STATUS`, `unreachable`, `timeout`, `dns`, `certificate`, `private_address`,
    /// `not_sent`, `row_missing`, `crashed_worker` or `other`.
    pub cause: Option<String>,
    /// Failed at or after this time.
    pub since: Option<TimeSpec>,
    /// Failed before this time.
    pub until: Option<TimeSpec>,
    /// Required for a bulk change without any other condition.
    pub all: bool,
}

impl DeadLetterQuery {
    async fn resolve(&self, app: &App, limit: i64) -> Result<DeadLetterFilter, AppError> {
        if let Some(cause) = self.cause.as_deref().filter(|cause| CauseKind::parse(cause).is_none()) {
            return Err(AppError::invalid(format!("{cause:?} is not a cause.")).hint(
                "Use http_STATUS, unreachable, timeout, dns, certificate, private_address, not_sent, row_missing, \
                 crashed_worker or other.",
            ));
        }
        Ok(DeadLetterFilter {
            state: self.state,
            endpoint_id: filters::endpoint_id(app, self.endpoint.clone()).await?,
            aggregate_id: filters::aggregate_id(app, self.repository.clone(), self.aggregate_id.clone()).await?,
            reason: self.reason,
            since: time::bound(app, self.since).await?,
            until: time::bound(app, self.until).await?,
            limit,
        })
    }

    /// Resolves the selection of a bulk change, which must not be everything by accident.
    pub(crate) async fn resolve_bulk(&self, app: &App) -> Result<DeadLetterFilter, AppError> {
        if self.state.is_some_and(|state| state != DeadLetterState::Dead) {
            return Err(AppError::invalid("Dead letters that were replayed or dismissed cannot be changed in bulk."));
        }
        let has_name = self.endpoint.is_some() || self.repository.is_some() || self.aggregate_id.is_some();
        if !(self.all
            || has_name
            || self.reason.is_some()
            || self.cause.is_some()
            || self.since.or(self.until).is_some())
        {
            return Err(AppError::invalid("No dead letters are selected.").hint("Give a filter, or select all."));
        }
        self.resolve(app, 0).await
    }
}

row_view! {
    /// A delivery that failed and is no longer retried automatically.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct DeadLetterView from (letter: DeadLetter, pushes: &Pushes) {
        pub delivery_id: Uuid,
        pub endpoint_id: Uuid,
        pub endpoint_name: String,
        /// The endpoint's URL at the time of the failure. A replay uses the current one.
        pub url: String,
        pub ordering_key: String,
        pub event_id: Uuid,
        pub event_type: String,
        /// For a push, the repository's id.
        pub aggregate_id: String,
        /// For a push, the repository's name.
        pub aggregate_name: String,
        /// The event's name in the endpoint's format.
        pub webhook_name: String,
        /// The payload format.
        pub format: String,
        /// `max_attempts`, `max_unanswered`, `max_age`, `row_missing`, `crashed_worker` or `outdated`.
        #[schema(value_type = String)]
        pub reason: DeadLetterReason,
        pub attempts: i32,
        pub last_status_code: Option<i32>,
        pub last_error: Option<String>,
        pub lane_id: i64,
        /// The lane position at which it failed.
        pub seq: i64,
        pub event_created_at: Timestamp,
        pub failed_at: Timestamp,
        /// `dead`, `replaying`, `delivered`, `replaced` or `dismissed`.
        #[schema(value_type = String)]
        pub state: DeadLetterState,
        pub replays: i32,
        /// The new id under which it was replayed.
        pub replaced_by: Option<Uuid>,
        pub updated_at: Timestamp,
        /// Null if the request body is no longer stored.
        pub body_bytes: Option<i32>,
        #[serde(flatten)]
        pub push: PushSummary = pushes.summary(letter.event_id),
    }
}

/// A dead letter with its request body, attempts and diagnosis.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterDetail {
    #[serde(flatten)]
    pub letter: DeadLetterView,
    /// The request body, or a base64 string if it is not JSON.
    #[schema(value_type = Option<Value>)]
    pub body: Option<Document>,
    /// The latest 1,000 attempts, oldest first.
    pub attempt_list: Vec<AttemptView>,
    pub diagnosis: Diagnosis,
}

/// The result of dismissing dead letters.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Dismissal {
    pub dismissed: i64,
    /// Dead letters that were kept because they block their lanes.
    pub stop_their_lanes: i64,
}

/// Lists dead letters, most recently failed first.
pub async fn list(app: &App, query: DeadLetterQuery, page: PageRequest) -> Result<Page<DeadLetterView>, AppError> {
    let filter = query.resolve(app, page.rows_to_read()).await?;
    let selection = DeadLetterSelection::new(&filter, query.cause.as_deref());
    let rows = operate::list_dead_letters_after(&app.database, &selection, page.after()?).await?;
    let page = page.page(rows, |last| (last.failed_at, last.delivery_id));
    let pushes = Pushes::load(app, page.items.iter().map(|letter| letter.event_id).collect()).await?;
    Ok(page.map(|letter| DeadLetterView::new(letter, &pushes)))
}

pub async fn show(app: &App, id: Uuid) -> Result<DeadLetterDetail, AppError> {
    let (examined, letter) = examine(app, id).await?;
    let facts = deliveries::read(&app.database, &[id]).await?.pop();
    let attempts = operate::attempts(&app.database, id).await?;
    let diagnosis = next_steps::of_dead_letter(app, &examined, &letter, facts.as_ref(), &attempts).await?;
    let pushes = Pushes::load(app, vec![letter.event_id]).await?;
    let attempt_list = AttemptView::load(app, id, attempts).await?;
    let body = load_letter_body(&app.database, &letter).await?;
    Ok(DeadLetterDetail {
        letter: DeadLetterView::new(letter, &pushes),
        body: body.as_deref().map(Document::or_base64),
        attempt_list,
        diagnosis,
    })
}

/// Marks a dead letter as no longer needed. It can still be replayed until retention removes it.
pub async fn dismiss(app: &App, id: Uuid) -> Result<Dismissal, AppError> {
    let change = Box::pin(async {
        let (examined, _) = examine(app, id).await?;
        examined.permit(app, DeliveryAction::Dismiss)?;
        if operate::dismiss(&app.database, id).await? != Dismissed::Done {
            return Err(late_refusal(app, id, DeliveryAction::Dismiss).await);
        }
        Ok(Dismissal { dismissed: 1, stop_their_lanes: 0 })
    });
    app.audited("dead_letter.dismiss", id, json!({}), change).await
}

pub async fn dismiss_many(app: &App, query: DeadLetterQuery) -> Result<Dismissal, AppError> {
    let details = json!(query);
    let filter = query.resolve_bulk(app).await?;
    let selection = DeadLetterSelection::new(&filter, query.cause.as_deref());
    let change = operate::dismiss_selected(&app.database, &selection);
    let (dismissed, stop_their_lanes) = app.audited("dead_letter.dismiss_many", "", details, change).await?;
    Ok(Dismissal { dismissed, stop_their_lanes })
}

/// Fails unless there is a dead letter with this id.
pub(super) async fn examine(app: &App, id: Uuid) -> Result<(Examined, DeadLetter), AppError> {
    let mut examined = Examined::find(app, id).await?.ok_or_else(|| not_found(id))?;
    let letter = examined.letter.take().ok_or_else(|| not_found(id))?;
    Ok((examined, letter))
}

fn not_found(id: Uuid) -> AppError {
    AppError::not_found(format!("There is no dead letter {id}.")).hint(crate::lookup::ids::NO_DEAD_LETTER_HINT)
}
