//! Answers the audit's questions about the objects of a mirror, and requests the reported ones that it lacks.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use gix::ObjectId;
use surehook_core::model::forges::remote::PollError;
use surehook_core::model::forges::reports::MirrorObjects;
use surehook_git::remote::{RefValues, Upstream};
use uuid::Uuid;

use super::mirror::in_directory;
use crate::capture::directory;
use crate::payload::objects::Objects;
use crate::payload::range::range;

/// A commit that is further from another one does not count as its ancestor.
const ANCESTRY_VISITS_MAX: usize = 10_000;
/// The most objects that are requested one by one.
const SINGLE_REQUESTS_MAX: usize = 20;

/// Blocking.
pub(super) struct OpenObjects<'r> {
    repository: &'r gix::Repository,
    objects: RefCell<Objects<'r>>,
}

impl<'r> OpenObjects<'r> {
    pub(super) fn new(repository: &'r gix::Repository) -> Self {
        Self { repository, objects: RefCell::new(Objects::new(repository)) }
    }

    fn is_valid(&self, id: ObjectId) -> bool {
        id.kind() == self.repository.object_hash() && !id.is_null()
    }
}

impl MirrorObjects for OpenObjects<'_> {
    /// An object that cannot be read counts as missing, so that it is downloaded again.
    fn contains(&self, id: ObjectId) -> bool {
        self.is_valid(id) && self.repository.has_object(id).unwrap_or(false)
    }

    fn peel(&self, id: ObjectId) -> ObjectId {
        if self.is_valid(id) { self.objects.borrow_mut().peel(id).ok().flatten().unwrap_or(id) } else { id }
    }

    fn is_ancestor(&self, ancestor: ObjectId, descendant: ObjectId) -> bool {
        let ancestor = self.peel(ancestor);
        let descendant = self.peel(descendant);
        let mut objects = self.objects.borrow_mut();
        range(&mut objects, descendant, &[ancestor], Some(ancestor), 0, ANCESTRY_VISITS_MAX).ancestor_reached
    }
}

/// Those of `values` that the mirror in `path` could have, but lacks.
pub(super) async fn missing(
    path: &Path,
    repository_id: Uuid,
    mut values: BTreeSet<ObjectId>,
) -> Result<BTreeSet<ObjectId>, PollError> {
    in_directory(path, move |path| {
        let repository = directory::open(path, repository_id).map_err(io::Error::other)?;
        let objects = OpenObjects::new(&repository);
        values.retain(|value| objects.is_valid(*value) && !objects.contains(*value));
        Ok(values)
    })
    .await
}

/// Requests objects that no ref reaches. A server may refuse, and one refusal fails a whole request.
pub(super) async fn request(upstream: &Upstream<'_>, path: &Path, values: &BTreeSet<ObjectId>) {
    let all: RefValues = values.iter().map(|value| (value.as_slice().to_vec(), *value)).collect();
    let is_refused = upstream.download(path, &all).await.is_err_and(|error| !error.is_rate_limited);
    if !is_refused || all.len() == 1 {
        return;
    }
    for value in all.into_iter().take(SINGLE_REQUESTS_MAX) {
        if upstream.download(path, &RefValues::from([value])).await.is_err_and(|error| error.is_rate_limited) {
            break;
        }
    }
}
