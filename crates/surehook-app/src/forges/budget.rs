//! What a connection's request budget means for its user.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::forges::ForgeKind;
use surehook_core::model::forges::budget::Budget;
use surehook_core::model::message::Warning;
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::forges::budgets;
use utoipa::ToSchema;
use uuid::Uuid;

use crate::wording::span_words;

/// In a request, this interval leaves the time between polls to the budget.
pub const AUTOMATIC_INTERVAL: i32 = 0;

/// The requests that a connection may make, and the delays that result.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ForgeBudget {
    /// For the API and Git together, on all servers.
    pub requests_per_hour: u32,
    /// The time between the regular polls of each repository.
    pub sweep_s: u32,
    /// The longest wait of a push that neither a webhook nor a listing shows.
    pub longest_delay_s: u32,
    /// About how long the budget makes the remaining first fetches take.
    pub first_fetches_s: u64,
    /// The end of a rate limit that the forge has reported. Until then, no request is sent.
    pub held_until: Option<Timestamp>,
}

impl ForgeBudget {
    /// `pending` is the number of repositories that await their first fetch.
    pub(super) async fn read(client: &impl Sql, connection_id: Uuid, pending: usize) -> Result<Self, DatabaseError> {
        let account = budgets::find(client, connection_id).await?;
        let budget = match account {
            Some(account) => Some(account.budget),
            None => budgets::compute(client, connection_id).await?,
        };
        let backlog = account.map(|account| account.backlog).unwrap_or_default();
        Ok(budget.map_or_else(Self::default, |budget| Self {
            requests_per_hour: budget.requests_per_hour,
            sweep_s: budget.sweep_s,
            longest_delay_s: budget.longest_delay_s(),
            first_fetches_s: budget.first_fetches(u32::try_from(pending).unwrap_or(u32::MAX), backlog).as_secs(),
            held_until: account.and_then(|account| account.held_until),
        }))
    }

    /// Says so if a chosen interval needs more requests than are safe.
    pub fn excess(&self, kind: ForgeKind) -> Option<String> {
        let safe = Budget::default_requests_per_hour(kind);
        (self.requests_per_hour > safe).then(|| {
            format!(
                "polling every {} needs up to {} requests an hour, which exceeds the budget of {safe} for {kind}; \
                 if the forge limits requests, choose a longer interval or the automatic one",
                span_words(self.sweep_s.into()),
                self.requests_per_hour
            )
        })
    }

    pub(super) fn warning(&self, kind: ForgeKind) -> Option<Warning> {
        self.excess(kind).map(Warning::from)
    }
}

/// Whether a request's interval is the user's choice. `None` if it has none.
pub(super) fn is_chosen(interval_s: Option<i32>) -> Option<bool> {
    interval_s.map(|interval_s| interval_s != AUTOMATIC_INTERVAL)
}
