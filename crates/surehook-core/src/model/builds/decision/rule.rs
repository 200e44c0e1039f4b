//! Names the rule that has decided a build's state.

use strum::Display;

use super::deadlines::{Expectation, ExpectationState};
use crate::model::builds::facts::ending::Ending;

/// A row of the manual's table of rules. It is displayed as the name that the row has there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, strum::VariantNames)]
pub enum Rule {
    #[strum(to_string = "Result reported")]
    Result,
    #[strum(to_string = "Ref ended")]
    RefEnded,
    #[strum(to_string = "Filtered out")]
    Filtered,
    #[strum(to_string = "Declined by the CI")]
    Declined,
    #[strum(to_string = "Waiting for the CI")]
    Waiting,
    #[strum(to_string = "Behind earlier builds")]
    Queued,
    #[strum(to_string = "Nothing to build")]
    NothingToBuild,
    #[strum(to_string = "On hold")]
    OnHold,
    #[strum(to_string = "Another service waits")]
    OtherService,
    #[strum(to_string = "No result in time")]
    NoResult,
    #[strum(to_string = "Asked to skip")]
    Skipped,
    #[strum(to_string = "Excluded by paths")]
    PathFilters,
    #[strum(to_string = "Not usually built")]
    NotUsual,
    #[strum(to_string = "Has a conflict")]
    Conflict,
    #[strum(to_string = "Rescued")]
    Rescue,
    #[strum(to_string = "Built for another ref")]
    OtherRef,
    #[strum(to_string = "Built in a fork")]
    Fork,
    #[strum(to_string = "No status in time")]
    NoStatus,
    #[strum(to_string = "Dismissed by an operator")]
    Operator,
}

impl Rule {
    /// The rule that leads to this state. `ending` is `None` if an operator has dismissed the build.
    pub(super) fn leading_to(next: Expectation, ending: Option<Ending>) -> Self {
        match next.state {
            ExpectationState::Expected | ExpectationState::Running => Self::Waiting,
            ExpectationState::Finished => Self::Result,
            ExpectationState::Missing if next.started_at.is_some() => Self::NoResult,
            ExpectationState::Missing => Self::NoStatus,
            ExpectationState::Dismissed => ending.map_or(Self::Operator, Self::ending_with),
        }
    }

    fn ending_with(ending: Ending) -> Self {
        match ending {
            Ending::RefDeleted | Ending::Closed | Ending::Draft | Ending::Unfollowed => Self::RefEnded,
            Ending::Excluded | Ending::OutOfScope | Ending::Filtered => Self::Filtered,
            Ending::Declined => Self::Declined,
            Ending::NoNewCommits => Self::NothingToBuild,
            Ending::AwaitsApproval => Self::OnHold,
            Ending::AwaitsOtherService => Self::OtherService,
            Ending::SkipRequested | Ending::MayHidePush => Self::Skipped,
            Ending::NoPrecedent | Ending::UnknownPrecedent | Ending::UsuallyUnbuilt => Self::NotUsual,
            Ending::ExcludedByPaths => Self::PathFilters,
            Ending::Conflict => Self::Conflict,
            Ending::DoubtfulBuild => Self::OtherRef,
            Ending::BuiltInFork => Self::Fork,
        }
    }
}
