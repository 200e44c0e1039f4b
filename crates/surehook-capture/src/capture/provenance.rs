//! Determines who made a ref update and with which options: from this server's push records, then from the records of
//! hooks, then from the reflog. For a mirror, only the forge's webhook can say. Pure.
//!
//! A reflog has no push options and no token, so the server stores them before Git updates a ref. If they were only in
//! memory, a crash would lose them, and a push with `ci.skip` would be built.

use std::sync::Arc;

use surehook_core::model::pushes::payload::Person;
use surehook_core::model::pushes::running::NotedPush;
use surehook_store::forges::reports::captured::ReportedDetails;
use uuid::Uuid;

use super::prepared::PreparedUpdate;
use super::read::PushRecords;
use super::transitions::{Evidence, RefTransition};
use crate::payload::facts::decode_person;

/// The details of an update that the ref itself does not hold.
pub(super) struct Provenance<'n> {
    /// Known if the push went through this server.
    pub(super) push_id: Option<Uuid>,
    pub(super) pusher: Option<Person>,
    /// The id of the pusher's account in the forge.
    pub(super) pusher_id: Option<i64>,
    pub(super) options: &'n [Vec<u8>],
    /// The event may stand for several updates.
    pub(super) reconstructed: bool,
}

impl<'n> Provenance<'n> {
    /// Without a report, a fetch shows only the latest value of a ref, not who pushed it or in how many steps.
    pub(super) fn fetched(reported: Option<&ReportedDetails>) -> Self {
        let account = reported.and_then(|reported| reported.pusher.as_ref());
        Self {
            push_id: None,
            pusher: account.map(|account| Person { name: account.name.clone(), email: account.email.clone() }),
            pusher_id: account.and_then(|account| account.account_id),
            options: &[],
            reconstructed: !reported.is_some_and(|reported| reported.is_exact),
        }
    }

    pub(super) fn of(prepared: &PreparedUpdate, push_records: &'n PushRecords) -> Self {
        let RefTransition { name, transition } = &prepared.step;
        let push = push_of(prepared, &push_records.pushes);
        let hook = push_records.hook_records.find(name, transition.after, transition.seconds);

        // The sources of the pusher, best first.
        let from_push = push.and_then(|push| push.pusher.clone()).map(|name| Person { name, email: None });
        let from_hook = || {
            let record = hook.as_ref().map(|hook| hook.record).filter(|record| !record.pusher.is_empty())?;
            let person = decode_person(record.pusher.as_bytes(), record.email.as_bytes());
            Some(Person { email: person.email.filter(|email| !email.is_empty()), ..person })
        };
        let from_reflog = || transition.identity.as_ref().map(|who| decode_person(&who.name, &who.email));

        let reconstructed = match transition.evidence {
            Evidence::Exact => false,
            Evidence::Reconstructed => true,
            // Git deletes the reflog with the ref, and the tags of a watched repository have none.
            Evidence::Unexplained => {
                !transition.after.is_null() && hook.as_ref().is_none_or(|hook| hook.before != transition.before)
            }
        };

        let options = push.map(|push| push.push_options.as_slice()).or(hook.as_ref().map(|hook| hook.options));
        Self {
            push_id: push.map(|push| push.push_id),
            pusher: from_push.or_else(from_hook).or_else(from_reflog),
            pusher_id: None,
            options: options.unwrap_or_default(),
            reconstructed,
        }
    }
}

/// The push that requested this update. Among several, prefers the one whose pusher is in the reflog, then the newest.
fn push_of<'p>(prepared: &PreparedUpdate, pushes: &'p [Arc<NotedPush>]) -> Option<&'p NotedPush> {
    let RefTransition { name, transition } = &prepared.step;
    let mut requested =
        pushes.iter().map(AsRef::as_ref).filter(|push: &&NotedPush| push.updates.get(name) == Some(&transition.after));
    // git leaves out some of the punctuation.
    let plain = |name: &[u8]| name.iter().copied().filter(u8::is_ascii_alphanumeric).collect::<Vec<u8>>();
    let who = transition.identity.as_ref().map(|identity| plain(&identity.name));
    let newest = requested.next()?;
    let matches_reflog = |push: &&NotedPush| push.pusher.as_deref().map(|name| plain(name.as_bytes())) == who;
    std::iter::once(newest).chain(requested).find(matches_reflog).or(Some(newest))
}
