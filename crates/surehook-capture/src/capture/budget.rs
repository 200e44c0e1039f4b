//! The payload budget of a push. Once the events of a push have stored that much, its remaining refs get brief payloads.
//!
//! Spending is kept between captures, because a capture can start while git is still writing the refs of a push.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use uuid::Uuid;

use super::backlog::are_adjacent;
use super::transitions::RefTransition;

/// The bytes of full payloads that one push can store, over all formats. Checked between transactions.
const PUSH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// A capture that starts this long after the last commit does not continue its push. Without a reflog, nothing else
/// separates two pushes.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A ref update, and its push if that went through this server.
pub(super) type Pushed<'a> = (&'a RefTransition, Option<Uuid>);

/// The spending of each repository's latest push.
#[derive(Default)]
pub(super) struct Budgets(Mutex<HashMap<Uuid, Spending>>);

struct Spending {
    last: RefTransition,
    push_id: Option<Uuid>,
    bytes: usize,
    at: Instant,
}

impl Budgets {
    /// Forgets a push that has ended. Called when a capture starts.
    pub(super) fn expire(&self, repository_id: Uuid) {
        let mut all = self.0.lock();
        if all.get(&repository_id).is_some_and(|spending| spending.at.elapsed() > PAUSE_MAX) {
            all.remove(&repository_id);
        }
    }

    /// How many of the first `updates` belong to a push that has spent its budget.
    pub(super) fn exceeding(&self, repository_id: Uuid, updates: &[Pushed<'_>]) -> usize {
        let all = self.0.lock();
        let Some(spending) = all.get(&repository_id).filter(|spending| spending.bytes >= PUSH_BYTES_MAX) else {
            return 0;
        };
        let earlier = std::iter::once((&spending.last, spending.push_id)).chain(updates.iter().copied());
        earlier.zip(updates).take_while(|(earlier, update)| is_same_push(*earlier, **update)).count()
    }

    /// Records that the first `updates` were committed with these `sizes`.
    pub(super) fn spend(&self, repository_id: Uuid, updates: &[Pushed<'_>], sizes: &[usize]) {
        let mut all = self.0.lock();
        let before = all.remove(&repository_id);
        let mut latest = before.as_ref().map(|spending| ((&spending.last, spending.push_id), spending.bytes));
        for (update, size) in updates.iter().zip(sizes) {
            let spent = latest.filter(|(earlier, _)| is_same_push(*earlier, *update)).map_or(0, |(_, bytes)| bytes);
            latest = Some((*update, spent + size));
        }
        if let Some(((last, push_id), bytes)) = latest {
            all.insert(repository_id, Spending { last: last.clone(), push_id, bytes, at: Instant::now() });
        }
    }
}

fn is_same_push((a, push_a): Pushed<'_>, (b, push_b): Pushed<'_>) -> bool {
    push_a == push_b && (push_a.is_some() || (a.name != b.name && are_adjacent(&a.transition, &b.transition)))
}
