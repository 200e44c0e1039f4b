//! Adds the headers by which a forge names its installation to the webhooks of its repositories, in its own format.
//!
//! Receivers choose their API address and their secret by them, so pushes get them like relayed events.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use surehook_core::model::forges::ForgeKind;
use surehook_forge::Profile;
use surehook_forge::hooks::SiteHeaders;
use surehook_outbox::model::routing::{Decision, Event, Subscription};
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::forges::site_headers;
use uuid::Uuid;

use crate::payload::formats::Format;

/// The headers that have been looked up so far.
#[derive(Default)]
pub(super) struct SiteHeaderCache(HashMap<(ForgeKind, Uuid), SiteHeaders>);

impl SiteHeaderCache {
    pub(super) async fn add_to(
        &mut self,
        client: &impl Sql,
        event: &Event<'_>,
        subscription: &Subscription,
        decision: &mut Decision,
    ) -> Result<(), DatabaseError> {
        let Decision::Send(webhooks) = decision else { return Ok(()) };
        let Some(Format::Forge(kind)) = Format::parse(&subscription.format) else { return Ok(()) };
        let headers = self.find(client, kind, event.aggregate_id).await?;
        for webhook in webhooks {
            webhook.headers.extend(headers.clone());
        }
        Ok(())
    }

    /// The headers for the events of this aggregate, in this format.
    pub(super) async fn find(
        &mut self,
        client: &impl Sql,
        kind: ForgeKind,
        aggregate_id: &str,
    ) -> Result<SiteHeaders, DatabaseError> {
        if !Profile::of(kind).hooks.has_site_headers {
            return Ok(SiteHeaders::new());
        }

        // The aggregate is a repository, or `CONNECTION/NUMBER` while that has no mirror.
        let id = aggregate_id.split_once('/').map_or(aggregate_id, |(connection, _)| connection);
        let Ok(id) = id.parse::<Uuid>() else { return Ok(SiteHeaders::new()) };
        if let Entry::Vacant(entry) = self.0.entry((kind, id)) {
            entry.insert(site_headers::find(client, kind, id).await?);
        }
        Ok(self.0[&(kind, id)].clone())
    }
}
