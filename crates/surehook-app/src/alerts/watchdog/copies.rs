//! What the watchdog sends while its process may not send from the database.
//!
//! | State              | Sends                                                               |
//! |--------------------|---------------------------------------------------------------------|
//! | `Copy`, `Reverted` | `database_away` as in an outage, to the pagers that it knew before  |
//! | `NewAddress`       | One page with a key of its own, to the pagers that the database has |
//! | `Paused`           | Only the resolves of its own pages                                  |
//! | `Replaced`         | Nothing                                                             |
//!
//! A clone has the pagers and the open alerts of production. Its watchdog must not repeat those alerts, report its own
//! machine, or use a key whose resolve would close one of production's pages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_core::model::alerts::problem::{Cause, Kind, Problem};
use surehook_runtime::postgres::pause;

use super::situation::Situation;
use super::{CHECK_TIMEOUT, Outlet, Watchdog};
use crate::alerts::sql::pagers::alert_endpoints;

pub(super) const REMEDY: &str = "if it replaces the original, run: surehook restore --resume";

impl Watchdog {
    /// The situation of a process at a new address. `began` is the start of the check.
    pub(super) async fn at_new_address(&self, outlet: &mut Outlet, began: Instant) -> Situation {
        let read = async { alert_endpoints(&self.database.session().await?).await };
        match tokio::time::timeout(CHECK_TIMEOUT, read).await {
            Ok(Ok(endpoints)) => outlet.update(Arc::default(), endpoints),
            Ok(Err(error)) => tracing::warn!(%error, "the watchdog cannot read the alert endpoints"),
            Err(_) => tracing::warn!("the watchdog timed out reading the alert endpoints"),
        }

        let name = &outlet.context.origin.node;
        let subject = format!("address:{}", pause::address_id(&self.database));
        let details = format!("{name}: the database is at a new address, so deliveries wait; {REMEDY}");
        let problem = Problem::new(Kind::DatabaseAway, subject, "", details).with_cause(Cause::DatabaseCopy);
        Situation { measured: vec![problem], ..self.without_problems(outlet, began) }
    }

    /// A situation that opens no page, and resolves the watchdog's own.
    pub(super) fn without_problems(&self, outlet: &Outlet, began: Instant) -> Situation {
        Situation {
            measured: Vec::new(),
            local: Vec::new(),
            known: Vec::new(),
            stored: outlet.stored.clone().unwrap_or_default(),
            is_database_reachable: true,
            outbox_grace: None,
            outage_hold: Duration::from_secs(self.config.watchdog.database_unavailable_s),
            confirmation_hold: Duration::ZERO,
            alerting_delay: Duration::ZERO,
            check: began..outlet.context.instant(),
            now: outlet.context.clock.now(),
        }
    }
}
