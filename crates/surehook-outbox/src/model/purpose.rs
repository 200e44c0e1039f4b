//! What an endpoint is for, and whose it is.
//!
//! The purpose follows from the stored `owner`, `send` and `event_types`. Code that chooses a behavior matches on it
//! without `_`, so that the compiler lists every place that a new duty affects. `sql/purpose.sql` has the same rule
//! for queries.

use std::error::Error;

use tokio_postgres::types::{FromSql, Type};

use super::option_value::Choice as _;
use super::send_mode::SendMode;

/// The event type of the alerts about an installation.
pub const ALERT_EVENT: &str = "surehook.alert";

/// What an endpoint is for, and whose it is.
///
/// A query that loads no whole endpoint selects it as one column: `outbox_purpose(e.owner, e.send, e.event_types)`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Purpose {
    /// Whose receiver it calls.
    pub audience: Audience,
    /// What it does with an event.
    pub duty: Duty,
}

/// Whose receiver an endpoint calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Audience {
    /// The receiver belongs to those who run this installation.
    #[default]
    Operator,
    /// The receiver belongs to the endpoint's owner.
    Customer,
}

/// What an endpoint does with an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Duty {
    /// Sends every event.
    #[default]
    Sends,
    /// Leaves a repository's events to the forge, and sends one only if its build is missing.
    Rescues,
    /// Sends nothing unless an operator asks. It exists so that a missing build opens an alert.
    OnlyAlerts,
    /// Sends only the newest update of each ref, through the deployment gate.
    Deploys(DeployRule),
    /// Sends the installation's alerts, and no other event.
    CarriesAlerts,
}

/// Which update of a ref a deploy hook gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeployRule {
    /// The newest one.
    Latest,
    /// The newest one, once its commit has passed.
    IfPassed,
}

impl Purpose {
    /// The purpose of an endpoint with these settings.
    pub fn of(owner: Option<&str>, send: SendMode, event_types: Option<&[String]>) -> Self {
        let has_only_alerts = event_types.is_some_and(|types| types == [ALERT_EVENT]);
        Self::from_facts(owner.is_some(), send, has_only_alerts)
    }

    fn from_facts(has_owner: bool, send: SendMode, has_only_alerts: bool) -> Self {
        let audience = if has_owner { Audience::Customer } else { Audience::Operator };
        let duty = if has_only_alerts { Duty::CarriesAlerts } else { Duty::of_mode(send) };
        Self { audience, duty }
    }
}

impl Duty {
    /// The duty of an endpoint with this `send`, unless it carries alerts.
    pub fn of_mode(send: SendMode) -> Self {
        match send {
            SendMode::Always => Self::Sends,
            SendMode::IfMissing => Self::Rescues,
            SendMode::Never => Self::OnlyAlerts,
            SendMode::Latest => Self::Deploys(DeployRule::Latest),
            SendMode::IfPassed => Self::Deploys(DeployRule::IfPassed),
        }
    }
}

/// Reads the result of the SQL function `outbox_purpose`.
impl<'a> FromSql<'a> for Purpose {
    fn from_sql(kind: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        let facts = Vec::<&str>::from_sql(kind, raw)?;
        let [has_owner, send, has_only_alerts] = facts[..] else {
            return Err(format!("{facts:?} is not a result of outbox_purpose").into());
        };
        // Like a whole endpoint, a row reads a later release's mode as the one that permits least.
        let send = SendMode::from_word(send).unwrap_or(SendMode::STRICTEST);
        Ok(Self::from_facts(has_owner.parse()?, send, has_only_alerts.parse()?))
    }

    fn accepts(kind: &Type) -> bool {
        <Vec<&str> as FromSql>::accepts(kind)
    }
}
