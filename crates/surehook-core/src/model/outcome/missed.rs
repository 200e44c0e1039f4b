//! Decides what became of the webhook of a missing build, for its alert.
//!
//! A missing build outlives its delivery, so these facts are those that the build's own row keeps.

use surehook_outbox::model::purpose::{DeployRule, Duty};

use crate::model::builds::rescue::RescueObstacle;

/// What surehook did with the webhook of a missing build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebhookOutcome {
    /// The endpoint only alerts.
    NeverSent,
    /// The endpoint sends only what has passed.
    AwaitsPass,
    /// A rescue could have repeated a build or canceled a newer one, for this reason if it is known.
    Withheld(Option<RescueObstacle>),
    /// The build had started without it.
    Unneeded,
    /// A rescue has become a dead letter.
    Undelivered,
    /// `None` if its attempt has expired.
    Delivered(Option<CiResponse>),
}

/// The CI server's response to a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CiResponse {
    pub status: i32,
    /// The start of its body, without anything that resembles a credential. It can be empty.
    pub excerpt: String,
    pub is_to_rescue: bool,
}

/// The facts about a missing build whose webhook was not delivered.
pub struct UnsentFacts {
    pub duty: Duty,
    pub rescue_obstacle: Option<RescueObstacle>,
    /// A rescue has queued the webhook.
    pub is_rescue_queued: bool,
    /// A status of the build has arrived.
    pub has_started: bool,
}

impl WebhookOutcome {
    pub fn decide_unsent(facts: &UnsentFacts) -> Self {
        if facts.rescue_obstacle.is_some() {
            return Self::Withheld(facts.rescue_obstacle);
        }
        if facts.is_rescue_queued {
            return Self::Undelivered;
        }
        match facts.duty {
            Duty::OnlyAlerts => Self::NeverSent,
            Duty::Deploys(DeployRule::IfPassed) => Self::AwaitsPass,
            // Except for a rescue, the endpoint had another duty when it withheld the webhook.
            Duty::Rescues | Duty::Sends | Duty::Deploys(DeployRule::Latest) | Duty::CarriesAlerts => {
                if facts.has_started { Self::Unneeded } else { Self::Withheld(None) }
            }
        }
    }
}
