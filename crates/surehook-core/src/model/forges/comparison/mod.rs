//! Decides which event of a pull request is missing, and whether a forge's late webhook is still relayed. Pure.
//!
//! Gitea and GitLab do not repeat a lost webhook, and `refs/pull/*` shows neither the state nor the body that a CI
//! needs. So the state that was last relayed is stored, and compared with the forge's. A receiver then gets the final
//! state, and not every step.

#[cfg(test)]
mod tests;

use jiff::Timestamp;
use uuid::Uuid;

/// A change to a pull request on which a CI acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum PullAction {
    Opened,
    Reopened,
    /// Its head has changed.
    Synchronized,
    /// Includes a merge.
    Closed,
    /// It has become a draft. Like the next one, it is displayed as GitHub's action.
    ConvertedToDraft,
    /// It is no longer a draft.
    ReadyForReview,
}

/// A pull request at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullState {
    /// The id of its head commit. Empty if the forge shows none.
    pub head: String,
    pub is_open: bool,
    pub is_draft: bool,
    /// By the forge's clock, in whole seconds. Comments and labels advance it too.
    pub updated_at: Timestamp,
}

/// How the endpoints learned of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum PullSource {
    Hook,
    Reconstructed,
    /// They did not. It is stored to recognize the next change.
    Unsent,
}

/// The stored state of a pull request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedPull {
    pub state: PullState,
    pub source: PullSource,
    pub recorded_at: Timestamp,
    /// A reconstructed event has replaced all events up to this time, by the forge's clock.
    pub reconstructed_until: Option<Timestamp>,
    /// A comparison has covered all changes up to this time, by the forge's clock.
    pub compared_until: Option<Timestamp>,
}

/// An endpoint that selects a repository's pull requests.
#[derive(Clone, Copy, Debug)]
pub struct PullSelection {
    pub endpoint_id: Uuid,
    pub since: Timestamp,
}

/// What is known about one pull request. Times outside of a [`PullState`] are by the database's clock.
pub struct PullComparison<'a> {
    pub recorded: Option<&'a RecordedPull>,
    pub current: &'a PullState,
    pub created_at: Timestamp,
    /// The time of `current`.
    pub changed_at: Timestamp,
    /// When all open pull requests of its repository were recorded, if they have been.
    pub baseline_at: Option<Timestamp>,
    pub selections: &'a [PullSelection],
}

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PullVerdict {
    Unchanged,
    /// Store the current state, and send nothing.
    Record,
    /// Store the current state, and send this event to these endpoints.
    Send(PullAction, Vec<Uuid>),
}

/// What to do with a forge's webhook for a [`PullAction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookVerdict {
    /// Relay it, and store its state.
    Advance,
    /// Relay it, but keep the newer state.
    RelayOnly,
    /// The endpoints already have this change, or a newer head.
    Superseded,
}

/// What an entry in a list of pull requests shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListedVerdict {
    /// No event is missing.
    Known,
    /// It must be read.
    Changed,
}

impl RecordedPull {
    /// Whether `current` needs no event. A replica of the forge can return a state that is older than its webhook.
    fn covers(&self, current: &PullState) -> bool {
        let has_lost_branch = self.state.is_open && current.is_open && current.head.is_empty();
        self.state.matches(current) || has_lost_branch || current.updated_at < self.state.updated_at
    }
}

impl PullState {
    /// Whether a CI would see no difference.
    pub fn matches(&self, other: &Self) -> bool {
        self.is_open == other.is_open && (!self.is_open || (self.head == other.head && self.is_draft == other.is_draft))
    }
}

impl PullComparison<'_> {
    pub fn decide(&self) -> PullVerdict {
        if self.recorded.is_some_and(|recorded| recorded.covers(self.current)) {
            return PullVerdict::Unchanged;
        }
        let Some((action, happened_at)) = self.missing_event() else { return PullVerdict::Record };
        // The forge rounds times down, and the baseline would have a change that preceded it.
        let baseline_at = self.baseline_at.filter(|at| at.as_second() == happened_at.as_second());
        let selected_by = happened_at.max(baseline_at.unwrap_or(happened_at));
        let selections = self.selections.iter().filter(|selection| selection.since <= selected_by);
        let endpoint_ids = Vec::from_iter(selections.map(|selection| selection.endpoint_id));
        if endpoint_ids.is_empty() { PullVerdict::Record } else { PullVerdict::Send(action, endpoint_ids) }
    }

    /// The baseline has every open pull request that is older than all endpoints.
    fn was_closed_at_baseline(&self) -> bool {
        self.baseline_at.is_some_and(|at| self.created_at.as_second() < at.as_second())
            && self.selections.iter().all(|selection| self.created_at < selection.since)
    }

    /// The event, and the time by which an endpoint must have selected pull requests to get it.
    fn missing_event(&self) -> Option<(PullAction, Timestamp)> {
        match (self.recorded, self.current.is_open) {
            (None, false) => None,
            // Only the endpoints that got it as open have something to end.
            (Some(recorded), false) => {
                (recorded.source != PullSource::Unsent).then_some((PullAction::Closed, recorded.recorded_at))
            }
            (Some(recorded), true) if recorded.state.is_open => {
                let action = match self.current.is_draft {
                    _ if recorded.state.head != self.current.head => PullAction::Synchronized,
                    true => PullAction::ConvertedToDraft,
                    false => PullAction::ReadyForReview,
                };
                Some((action, self.changed_at))
            }
            (Some(_), true) => Some((PullAction::Reopened, self.changed_at)),
            (None, true) if self.was_closed_at_baseline() => Some((PullAction::Reopened, self.changed_at)),
            (None, true) => Some((PullAction::Opened, self.created_at)),
        }
    }
}

/// Judges an entry in a list.
pub fn judge_listed(
    recorded: Option<&RecordedPull>,
    updated_at: Timestamp,
    state: Option<&PullState>,
) -> ListedVerdict {
    let Some(recorded) = recorded else { return ListedVerdict::Changed };
    let updated_at = updated_at.max(recorded.state.updated_at);
    let is_compared = recorded.compared_until.is_some_and(|until| until >= updated_at);
    // Some searches omit the head, and then only the time shows a push.
    match state.filter(|state| !state.is_open || !state.head.is_empty()) {
        Some(state) if recorded.covers(state) && recorded.compared_until.is_some() => ListedVerdict::Known,
        None if is_compared => ListedVerdict::Known,
        Some(_) | None => ListedVerdict::Changed,
    }
}

/// Judges a webhook that reports `action`, with the state `hook`.
pub fn judge_hook(recorded: Option<&RecordedPull>, action: PullAction, hook: &PullState) -> HookVerdict {
    // A change of the draft mark shows the head too. Storing that would hide a lost opening or push.
    let is_draft_change = matches!(action, PullAction::ConvertedToDraft | PullAction::ReadyForReview);
    let is_head_known = recorded.is_some_and(|recorded| recorded.state.is_open && recorded.state.head == hook.head);
    if is_draft_change && !(is_head_known && hook.is_open) {
        return HookVerdict::RelayOnly;
    }
    let Some(recorded) = recorded else { return HookVerdict::Advance };
    let is_new_head = action == PullAction::Synchronized;
    // Gitea shows a new head before it dates the change.
    let was_sent_early = is_new_head && recorded.source == PullSource::Reconstructed && recorded.state.matches(hook);
    if was_sent_early || recorded.reconstructed_until.is_some_and(|until| hook.updated_at <= until) {
        HookVerdict::Superseded
    } else if recorded.source == PullSource::Unsent || hook.updated_at >= recorded.state.updated_at {
        HookVerdict::Advance
    } else if is_new_head && hook.head != recorded.state.head {
        HookVerdict::Superseded
    } else {
        // No other event says that it was opened or closed, and receivers may act on that.
        HookVerdict::RelayOnly
    }
}
