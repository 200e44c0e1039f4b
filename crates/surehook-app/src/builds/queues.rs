//! The queues of the CI hosts at which some builds are awaited.

use std::collections::HashMap;

use jiff::Timestamp;
use surehook_core::model::builds::{BuildPolicy, ExpectationState, Queue, QueuePlace};
use surehook_outbox::store::operate::database_time;
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::sql::expected::ExpectedBuild;
use super::sql::queues;

/// One queue for each host.
pub(super) struct Queues<'a> {
    by_host: HashMap<&'a str, Queue>,
}

impl<'a> Queues<'a> {
    /// Reads the queues in which these builds wait.
    pub(super) async fn read(
        database: &Database,
        policies: &'a [BuildPolicy],
        builds: &[&ExpectedBuild],
        as_of: Timestamp,
    ) -> Result<Self, DatabaseError> {
        let mut periods: HashMap<&str, (Timestamp, Timestamp)> = HashMap::new();
        for build in builds {
            let Some(policy) = BuildPolicy::find(policies, build.endpoint_id) else { continue };
            let at = build.delivered_at;
            let (first, last) = periods.entry(&policy.host).or_insert((at, at));
            *first = at.min(*first);
            *last = at.max(*last);
        }

        let mut by_host = HashMap::new();
        for (host, period) in periods {
            let on_host = policies.iter().filter(|policy| policy.host == host);
            let endpoint_ids = Vec::from_iter(on_host.map(|policy| policy.endpoint_id));
            by_host.insert(host, queues::read(database, &endpoint_ids, period, as_of).await?);
        }
        Ok(Self { by_host })
    }

    /// The queue of an endpoint that expects one of the builds that were read.
    pub(super) fn of(&self, policy: &BuildPolicy) -> Option<&Queue> {
        self.by_host.get(policy.host.as_str())
    }
}

/// The places of those builds that are expected or running, by event and endpoint.
pub(crate) async fn places(
    database: &Database,
    policies: &[BuildPolicy],
    builds: &[ExpectedBuild],
) -> Result<HashMap<(Uuid, Uuid), QueuePlace>, DatabaseError> {
    let is_open = |state| matches!(state, ExpectationState::Expected | ExpectationState::Running);
    let open = Vec::from_iter(builds.iter().filter(|build| is_open(build.expectation.state)));
    let mut places = HashMap::new();
    if open.is_empty() {
        return Ok(places);
    }

    let queues = Queues::read(database, policies, &open, database_time(database).await?).await?;
    for build in open {
        if let Some(policy) = BuildPolicy::find(policies, build.endpoint_id)
            && let Some(queue) = queues.of(policy)
        {
            let awaited = build.stored(queue.as_of).awaited(policy);
            places.insert((build.push.event_id, build.endpoint_id), queue.place(awaited));
        }
    }
    Ok(places)
}
