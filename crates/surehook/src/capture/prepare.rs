//! The blocking phase of a capture: reads the refs, derives their updates and reads the commits of each. It writes
//! nothing, but syncs the refs that it read.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use gix::ObjectId;
use uuid::Uuid;

use super::folder::{self, HighWater};
use super::snapshot::{self, Found};
use super::transitions::{Cursor, Disappearance, RefTransition, Transition, merge};
use crate::payload::facts::{self, Facts, Limits};
use crate::payload::objects::Objects;

/// The most ref updates in one transaction.
const STEPS_MAX: usize = 1_000;
/// The first refs of a push list the new commits that they share. Later ones leave out what earlier ones brought, so that a
/// mirror push does not walk the whole history once for each branch.
const INDEPENDENT_REFS_MAX: usize = 32;
/// The approximate limit on the size of the facts in one transaction.
pub const FACTS_BYTES: usize = 32 * 1024 * 1024;

/// Facts by (ref, before, after), so that a retry does not read them again.
pub type FactsCache = Arc<Mutex<HashMap<(Vec<u8>, ObjectId, ObjectId), Arc<Facts>>>>;

/// The input of [`prepare`].
pub struct Question<'a> {
    /// The repository's directory.
    pub git_dir: &'a Path,
    /// The id that it must have.
    pub repository_id: Uuid,
    /// `sha1` or `sha256`, as it was registered.
    pub object_format: &'a str,
    /// The cursors, by ref name.
    pub cursors: &'a BTreeMap<Vec<u8>, Cursor>,
    /// Refs to skip. Ignored if `only` is set.
    pub aside: &'a [Vec<u8>],
    /// Restricts the result to this ref.
    pub only: Option<&'a [u8]>,
    /// Refs that a push asked to delete. They do not count towards a mass disappearance.
    pub deletions: &'a BTreeSet<Vec<u8>>,
    /// Whether an operator has confirmed that many refs may be gone.
    pub confirmed: bool,
}

/// A ref update with its commits.
#[derive(Clone, Debug)]
pub struct PreparedStep {
    /// The update and its ref.
    pub step: RefTransition,
    /// Its number within its ref.
    pub seq: i64,
    /// Its commits and files.
    pub facts: Arc<Facts>,
}

/// The ref updates for one transaction.
#[derive(Debug, Default)]
pub struct Prepared {
    /// The updates, in event order.
    pub steps: Vec<PreparedStep>,
    /// Whether further updates remain.
    pub more: bool,
    /// Moved reflog positions, and refs that were unreadable or still changing.
    pub found: Found,
    /// The high-water mark on disk.
    pub high_water: Option<HighWater>,
    /// The branch that HEAD names.
    pub default_branch: Option<Vec<u8>>,
}

/// Why a repository cannot be captured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The directory is missing or unreadable, or contains a different repository.
    Unavailable(String),
    /// So many refs are gone that an operator must confirm it.
    Held(String),
}

/// Reads the next ref updates. The repository's identity is verified before and after, to detect an unmounted volume.
pub fn prepare(question: &Question<'_>, limits: &Limits, cache: &FactsCache) -> Result<Prepared, Doubt> {
    let repository = open(question)?;
    let kind = repository.object_hash();
    let mut found = snapshot::look(question.git_dir, kind, question.cursors, question.deletions);
    open(question)?;
    if let Some(reason) = found.unreadable {
        return Err(Doubt::Unavailable(format!("its refs cannot be read: {reason}")));
    }
    if let Some(Disappearance::Mass { known, gone }) = found.disappearance
        && !question.confirmed
    {
        return Err(Doubt::Held(format!("{gone} of {known} refs disappeared at once")));
    }
    let mut chains = std::mem::take(&mut found.chains);
    chains.retain(|name, _| match question.only {
        Some(only) => name == only,
        None => !question.aside.contains(name),
    });
    let mut prepared = Prepared {
        high_water: folder::read_high_water(question.git_dir),
        default_branch: folder::default_branch(question.git_dir),
        found,
        ..Prepared::default()
    };
    read_facts(&repository, question, merge(chains), limits, cache, &mut prepared);
    let names = prepared.steps.iter().map(|prepared| prepared.step.name.as_slice());
    if !prepared.steps.is_empty() {
        folder::make_lasting(question.git_dir, names)
            .map_err(|error| Doubt::Unavailable(format!("cannot sync the refs to disk: {error}")))?;
    }
    Ok(prepared)
}

/// Reads the current value and reflog position of each ref, for use as initial cursors.
pub fn baseline(question: &Question<'_>) -> Result<BTreeMap<Vec<u8>, (ObjectId, super::reflog::Place)>, Doubt> {
    let repository = open(question)?;
    snapshot::baseline(question.git_dir, repository.object_hash()).map_err(Doubt::Unavailable)
}

fn open(question: &Question<'_>) -> Result<gix::Repository, Doubt> {
    let repository = folder::open(question.git_dir, question.repository_id).map_err(Doubt::Unavailable)?;
    let format = repository.object_hash().to_string();
    if format != question.object_format {
        return Err(Doubt::Unavailable(format!(
            "{} has object format {format}, not {}",
            question.git_dir.display(),
            question.object_format
        )));
    }
    Ok(repository)
}

fn read_facts(
    repository: &gix::Repository,
    question: &Question<'_>,
    steps: Vec<RefTransition>,
    limits: &Limits,
    cache: &FactsCache,
    prepared: &mut Prepared,
) {
    let mut objects = Objects::new(repository);
    let mut read = |step: &RefTransition, known: &BTreeSet<ObjectId>| {
        let (before, after) = (step.transition.before, step.transition.after);
        let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(cache.entry((step.name.clone(), before, after)).or_insert_with(|| {
            Arc::new(facts::read(&mut objects, facts::Step { name: &step.name, before, after, known }, limits))
        }))
    };
    // The ref values whose commits a new branch does not list.
    let mut known: BTreeSet<ObjectId> =
        question.cursors.values().map(|cursor| cursor.value).filter(|value| !value.is_null()).collect();
    let default_ref = prepared.default_branch.as_deref().map(|branch| [b"refs/heads/", branch].concat());
    let mut seqs: HashMap<Vec<u8>, i64> = HashMap::new();
    let mut bytes = 0;
    for mut push in group_by_push(steps) {
        // The commits of the default branch are its own, wherever its name sorts among the refs pushed with it.
        if let Some(at) = push.iter().position(|step| Some(&step.name) == default_ref.as_ref()) {
            read(&push[at], &known);
            known.insert(push[at].transition.after);
            if at >= INDEPENDENT_REFS_MAX && push[at].transition.before.is_null() {
                // In a later transaction, the other refs of the push would already count as known.
                push[..=at].rotate_right(1);
            }
        }
        let mut pushed = Vec::new();
        for (at, step) in push.into_iter().enumerate() {
            if prepared.steps.len() >= STEPS_MAX || bytes > FACTS_BYTES {
                prepared.more = true;
                return;
            }
            if at >= INDEPENDENT_REFS_MAX {
                known.extend(pushed.drain(..));
            }
            let facts = read(&step, &known);
            bytes += facts.bytes();
            pushed.extend([step.transition.before, step.transition.after].into_iter().filter(|value| !value.is_null()));
            let announced = question.cursors.get(&step.name).map_or(0, |cursor| cursor.seq);
            let seq = seqs.entry(step.name.clone()).or_insert(announced);
            *seq += 1;
            prepared.steps.push(PreparedStep { seq: *seq, facts, step });
        }
        known.extend(pushed);
    }
}

/// Reflogs do not say which updates were one push. This groups consecutive updates of different refs that the same person
/// made at most a second apart. Deletions list no commits and stay by themselves.
fn group_by_push(steps: Vec<RefTransition>) -> Vec<Vec<RefTransition>> {
    let belong_together = |a: &Transition, b: &Transition| {
        let seconds_apart = a.seconds.unwrap_or(0).abs_diff(b.seconds.unwrap_or(0));
        a.identity == b.identity && seconds_apart <= 1 && !a.after.is_null() && !b.after.is_null()
    };
    let mut pushes: Vec<Vec<RefTransition>> = Vec::new();
    let mut names = BTreeSet::new();
    for step in steps {
        if let Some(push) = pushes.last_mut()
            && push.last().is_some_and(|last| belong_together(&last.transition, &step.transition))
            && names.insert(step.name.clone())
        {
            push.push(step);
        } else {
            names = BTreeSet::from([step.name.clone()]);
            pushes.push(vec![step]);
        }
    }
    pushes
}
