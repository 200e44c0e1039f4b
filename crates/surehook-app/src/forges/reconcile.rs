//! Makes the repositories of a connection match a listing. The forge's id and creation time identify a
//! repository, and its name follows.
//!
//! Each repository is changed on its own, so a failure affects no other, and the next listing completes an interrupted one.
//!
//! A listing only writes rows, and the first poll clones each repository. Cloning here would need its own limits,
//! retries and recovery, and one slow clone would delay the others.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::os::unix::ffi::OsStrExt as _;
use std::time::Instant;

use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use surehook_capture::repository::hosted::Storage;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::first_fetch::{FirstFetch, Provenance};
use surehook_core::model::forges::identity::ForgeIdentity;
use surehook_core::model::forges::remote::RemoteUrl;
use surehook_core::model::forges::{ForgeError, ForgeRepository, name_in};
use surehook_core::model::message::Message;
use surehook_forge::{Client, if_visible};
use surehook_git::backend::ObjectFormat;
use surehook_git::name::RepoName;
use surehook_runtime::DatabaseError;
use surehook_store::forges::listings::Listed;
use surehook_store::forges::members::{self, Member};
use surehook_store::forges::remotes::{self, Remote, Stopped};
use surehook_store::forges::{self, Forge, Unfollowed, budgets, hints, identities};
use surehook_store::repositories::{self, NewRepository, Origin};
use uuid::Uuid;

use super::{Coverage, access};
use crate::repositories::lifecycle::{self, DeleteRepository};
use crate::{App, AppError};

/// More repositories than this can go at once without confirmation only if most remain.
const GONE_AT_ONCE_MAX: usize = 5;
/// A forge reports its time in whole seconds, so a smaller difference between the clocks is not measurable.
pub(super) const CLOCK_ERROR: SignedDuration = SignedDuration::from_secs(3);

/// Why a listing failed as a whole.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReconcileError {
    #[error(transparent)]
    Forge(#[from] ForgeError),
    #[error(transparent)]
    Local(#[from] AppError),
}

impl From<DatabaseError> for ReconcileError {
    fn from(error: DatabaseError) -> Self {
        Self::Local(error.into())
    }
}

pub(super) struct Reconciler<'a> {
    app: &'a App,
    forge: &'a Forge,
    client: Client,
    storage: Storage,
    /// The other connections to the same forge.
    siblings: BTreeMap<Uuid, Coverage>,
    /// The repositories of all of them, by their id in the forge.
    members: BTreeMap<i64, Member>,
    /// By the id of their mirror.
    identities: HashMap<Uuid, ForgeIdentity>,
    /// The repositories to follow.
    wanted: BTreeMap<i64, ForgeRepository>,
}

impl<'a> Reconciler<'a> {
    pub(super) async fn new(app: &'a App, forge: &'a Forge, client: Client) -> Result<Self, AppError> {
        let storage = app.open_storage().await?;
        let session = app.database.session().await?;
        let mut siblings = BTreeMap::new();
        for other in forges::list(&session).await? {
            if other.settings.url == forge.settings.url && other.connection_id != forge.connection_id {
                siblings.insert(other.connection_id, Coverage::of(&other.settings));
            }
        }
        let ids: Vec<Uuid> = siblings.keys().copied().chain([forge.connection_id]).collect();
        let mut all = members::of(&session, &ids).await?;
        // If overlapping connections have the same repository, this one's wins.
        all.sort_by_key(|member| member.connection_id == forge.connection_id);
        let mirror_ids = Vec::from_iter(all.iter().map(|member| member.repository_id));
        let identities = identities::of(&session, forge.connection_id, &mirror_ids).await?;
        let members = all.into_iter().map(|member| (member.upstream_id, member)).collect();
        Ok(Self { app, forge, client, storage, siblings, members, identities, wanted: BTreeMap::new() })
    }

    pub(super) async fn run(mut self, listing: Listing, prune: bool) -> Result<Listed, ReconcileError> {
        let Listing { mut repositories, listed_at } = listing;
        access::record_expiry(self.app, self.forge, &self.client).await?;
        let pushed_refs =
            access::look_up_unlisted(self.app, self.forge, &self.client, &mut repositories, prune).await?;
        for found in &repositories {
            if let Some(member) = self.members.get(&found.id).filter(|member| self.is_other(member, found)) {
                self.release_id(member, found, prune).await?;
                self.members.remove(&found.id);
            }
        }
        let missing = self.confirm_absences(&mut repositories, prune).await?;
        let listed = repositories.len() as i32;
        let mut unfollowed = self.select(repositories).await?;
        // Renames come first, because they free names. Fetches start meanwhile, so the most active follow.
        let mut ordered: Vec<&ForgeRepository> = self.wanted.values().collect();
        ordered.sort_by_key(|found| (!self.members.contains_key(&found.id), found.rank()));
        let mut registered = 0;
        for found in ordered {
            let (first_fetch, outcome) = match self.members.get(&found.id) {
                Some(member) => (None, self.update(member, found).await),
                None => {
                    let mut first_fetch = self.first_fetch(found);
                    first_fetch.awaits_code = !found.has_code;
                    first_fetch.add_pushed(pushed_refs.get(&found.id).map(Vec::as_slice).unwrap_or_default());
                    if found.is_importing || !found.has_code {
                        unfollowed.insert(found.id, Unfollowed::Waiting(first_fetch));
                        continue;
                    }
                    let outcome = match self.add_parent(found, &mut first_fetch).await {
                        Ok(()) => Box::pin(self.register(found, &first_fetch)).await,
                        Err(error @ ForgeError::RateLimited(_)) => return Err(error.into()),
                        Err(error) => {
                            Err(AppError::unavailable(Message::from(error.to_string()).because(error.cause())))
                        }
                    };
                    if outcome.is_ok() {
                        registered += 1;
                        repositories::refresh_plans(&self.app.database, registered, "remotes").await;
                    }
                    (Some(first_fetch), outcome)
                }
            };
            if let Err(error) = outcome {
                let name = found.full_name.clone();
                let reason = error.to_string().trim_end_matches('.').to_owned();
                if !matches!(self.forge.unfollowed.get(&found.id), Some(Unfollowed::Failed { .. })) {
                    tracing::warn!(forge = self.forge.name, repository = name, reason, "cannot follow a repository");
                }
                let cause = error.message.cause().to_string();
                unfollowed.insert(found.id, Unfollowed::Failed { name, reason, cause, first_fetch });
            }
        }
        self.schedule_polls(listed).await?;
        Ok(Listed { listed_at, listed, missing: missing as i32, unfollowed })
    }

    /// Fits the sweep to the repositories that are now followed, and makes those due whose entries have changed.
    async fn schedule_polls(&self, listed: i32) -> Result<(), DatabaseError> {
        let session = self.app.database.session().await?;
        let Some(budget) = budgets::plan(&session, self.forge.connection_id).await? else { return Ok(()) };
        let rechecks = budget.rechecks(self.forge.schedule().after_success(listed));
        let wanted = Vec::from_iter(self.wanted.values());
        hints::save(&session, self.forge, &wanted, rechecks).await
    }

    /// Keeps the repositories to follow in `wanted`, and stops polling the others. Returns why those are not followed.
    async fn select(&mut self, listed: Vec<ForgeRepository>) -> Result<BTreeMap<i64, Unfollowed>, DatabaseError> {
        let coverage = Coverage::of(&self.forge.settings);
        let mut unfollowed = BTreeMap::new();
        for found in listed {
            let known = self.members.get(&found.id);
            let member = known.filter(|member| member.stopped.is_none());
            let sibling = member.and_then(|member| self.siblings.get(&member.connection_id));
            let is_covered = coverage.includes(&found.full_name);
            if sibling.is_some_and(|sibling| sibling.includes(&found.full_name)) {
                unfollowed.insert(found.id, Unfollowed::Elsewhere);
            } else if is_covered && (found.has_code || known.is_none()) {
                self.wanted.insert(found.id, found);
            } else {
                let member = known.filter(|member| matches!(member.stopped, None | Some(Stopped::Hidden)));
                if let Some(member) = member.filter(|member| member.connection_id == self.forge.connection_id) {
                    // Unlike an excluded one, a repository whose code returns sends what has changed.
                    self.stop(member, if is_covered { Stopped::Gone } else { Stopped::Excluded }).await?;
                }
                unfollowed.insert(found.id, Unfollowed::Excluded);
            }
        }
        Ok(unfollowed)
    }

    /// Whether the id of `member` now belongs to another repository.
    fn is_other(&self, member: &Member, found: &ForgeRepository) -> bool {
        let identity = self.identities.get(&member.repository_id);
        identity.is_some_and(|known| known.is_other(Some(&found.full_name), found.created_at))
    }

    /// Treats a mirror whose id `successor` has taken like any whose repository has disappeared.
    async fn release_id(&self, member: &Member, successor: &ForgeRepository, prune: bool) -> Result<(), DatabaseError> {
        if member.stopped.is_none() {
            self.stop(member, self.reason_for_absence(member, prune)).await?;
        }
        tracing::warn!(repository = member.name, successor = successor.full_name, "the forge has reused an id");
        identities::release_id(&self.app.database.session().await?, member.repository_id, successor).await
    }

    /// Looks up the followed repositories that are not `listed`. Adds those that remain, and stops polling the others.
    ///
    /// If all or most are absent, the token has more likely lost access. Returns how many are left for an operator.
    async fn confirm_absences(&self, listed: &mut Vec<ForgeRepository>, prune: bool) -> Result<usize, ReconcileError> {
        let ids: HashSet<i64> = listed.iter().map(|found| found.id).collect();
        let names: HashSet<String> = listed.iter().map(|found| found.full_name.clone()).collect();
        let mut absent: Vec<&Member> = self.members.values().collect();
        absent.retain(|member| member.connection_id == self.forge.connection_id);
        let followed = absent.iter().filter(|member| member.stopped.is_none()).count();
        absent.retain(|member| !ids.contains(&member.upstream_id));
        for member in absent.iter().filter(|member| member.stopped == Some(Stopped::Hidden)) {
            let reason = self.reason_for_absence(member, prune);
            if reason != Stopped::Hidden {
                self.stop(member, reason).await?;
            }
        }
        absent.retain(|member| member.stopped.is_none());
        let total = absent.len();
        let mut unconfirmed = Vec::new();
        if !prune && ((listed.is_empty() && total > 1) || (total > GONE_AT_ONCE_MAX && total * 2 > followed)) {
            // One whose name another repository has taken must not be polled.
            (absent, unconfirmed) =
                absent.into_iter().partition(|member| member.is_removed || names.contains(&member.name));
        }
        let unconfirmed = unconfirmed.len() - self.confirm_transfers(&unconfirmed).await?;
        for member in absent {
            match self.client.look_up(member.upstream_id).await {
                Ok(Some(found)) if self.is_other(member, &found) => self.release_id(member, &found, prune).await?,
                Ok(Some(found)) if found.name_in(&self.forge.settings.org).is_some() => listed.push(found),
                Ok(Some(found)) => self.transfer(member, &found).await?,
                Ok(None) => self.stop(member, Stopped::Gone).await?,
                Err(error @ ForgeError::RateLimited(_)) => return Err(error.into()),
                // It is still polled, and looked up again by the next listing.
                Err(ForgeError::Unreachable(error))
                    if !(prune || member.is_removed || names.contains(&member.name)) =>
                {
                    tracing::warn!(
                        forge = self.forge.name,
                        repository = member.name,
                        %error,
                        "cannot look up a repository"
                    );
                }
                Err(ForgeError::NotFound(_)) if self.is_redirected(member).await => {
                    self.stop(member, Stopped::Gone).await?;
                }
                // The listing has just succeeded, so a rejection concerns this repository alone.
                Err(ForgeError::NotFound(_) | ForgeError::Rejected(_) | ForgeError::Unreachable(_)) => {
                    self.stop(member, self.reason_for_absence(member, prune)).await?;
                }
            }
        }
        Ok(unconfirmed)
    }

    /// Stops polling those that the forge shows under another owner, and returns their number. It ends at the first
    /// other one, so a token that has lost its access costs few requests.
    async fn confirm_transfers(&self, absent: &[&Member]) -> Result<usize, AppError> {
        for (confirmed, member) in absent.iter().enumerate() {
            match self.client.look_up(member.upstream_id).await {
                Ok(Some(found))
                    if !self.is_other(member, &found) && found.name_in(&self.forge.settings.org).is_none() =>
                {
                    self.transfer(member, &found).await?;
                }
                Err(ForgeError::NotFound(_)) if self.is_redirected(member).await => {
                    self.stop(member, Stopped::Gone).await?;
                }
                _ => return Ok(confirmed),
            }
        }
        Ok(absent.len())
    }

    async fn is_redirected(&self, member: &Member) -> bool {
        self.client.redirects_to_other_owner(&member.name).await.unwrap_or(false)
    }

    /// A forge answers the same for a deleted repository as for one that the token may not see.
    fn reason_for_absence(&self, member: &Member, prune: bool) -> Stopped {
        let settings = &self.forge.settings;
        if prune || member.is_removed {
            Stopped::Gone
        } else if name_in(&member.name, &settings.org).is_some() && !Coverage::of(settings).includes(&member.name) {
            Stopped::Excluded
        } else {
            Stopped::Hidden
        }
    }

    /// Stops polling a repository that has another owner. If a sibling is to follow it, that gets it with its endpoints.
    async fn transfer(&self, member: &Member, found: &ForgeRepository) -> Result<(), AppError> {
        let sibling = self.siblings.iter().find(|(_, sibling)| sibling.includes(&found.full_name));
        if let Some((sibling, _)) = sibling {
            // Otherwise a new repository with its old name would replace it. The sibling retries, and reports a failure.
            if let Err(error) = self.rename(member.repository_id, &found.full_name).await {
                tracing::warn!(repository = member.name, %error, "cannot rename a transferred repository");
            }
            forges::signal(&self.app.database.session().await?, *sibling).await?;
        }
        Ok(self.stop(member, Stopped::Gone).await?)
    }

    async fn stop(&self, member: &Member, reason: Stopped) -> Result<(), DatabaseError> {
        tracing::info!(forge = self.forge.name, repository = member.name, ?reason, "stopped polling a repository");
        members::stop(&self.app.database.session().await?, member, reason).await
    }

    fn first_fetch(&self, found: &ForgeRepository) -> FirstFetch {
        let forge = self.forge;
        match forge.unfollowed.get(&found.id) {
            Some(Unfollowed::Waiting(first) | Unfollowed::Failed { first_fetch: Some(first), .. }) => first.clone(),
            // A later one was not the repository that the previous listing had under this id.
            Some(_) if found.created_at.is_none_or(|at| at <= forge.listed_at + CLOCK_ERROR) => {
                FirstFetch::existing(found, forge.as_of)
            }
            _ => FirstFetch::found(found, [forge.first_listed_at, forge.listed_at], forge.as_of),
        }
    }

    /// Names the parent of a new fork, whose refs show what was pushed to the fork.
    async fn add_parent(&self, found: &ForgeRepository, first: &mut FirstFetch) -> Result<(), ForgeError> {
        if first.provenance != Provenance::Copy || Some(first.since) != found.created_at || first.parent_url.is_some() {
            return Ok(());
        }
        // GitHub's listing does not name the parent.
        let mut parent = found.parent.clone();
        if parent.is_none() {
            parent = if_visible(self.client.repository(found.id).await)?.flatten().and_then(|found| found.parent);
        }
        let url = parent.and_then(|parent| self.forge.settings.url.clone_url(&parent, None));
        first.parent_url = url.map(|url| url.as_str().to_owned());
        Ok(())
    }

    /// Applies a rename or transfer, or resumes polling. Polls move to the new URL even if the name cannot change.
    async fn update(&self, member: &Member, found: &ForgeRepository) -> Result<(), AppError> {
        let is_renamed = member.name != found.full_name;
        let renamed = if is_renamed { self.rename_to_listed(member, found).await } else { Ok(()) };
        let is_current = member.connection_id == self.forge.connection_id
            && member.stopped.is_none()
            && member.url == found.clone_url.as_str()
            && member.web_url.as_ref() == Some(&found.web_url)
            && member.ssh_url == found.ssh_url;
        if !is_current || (is_renamed && renamed.is_ok()) {
            let was_excluded = member.stopped == Some(Stopped::Excluded);
            let first_fetch = was_excluded.then(|| FirstFetch::existing(found, self.forge.as_of));
            self.link(member.repository_id, None, found, first_fetch.as_ref()).await?;
        } else if self.identities.get(&member.repository_id).is_some_and(|known| known.lacks(found)) {
            identities::save(&self.app.database.session().await?, member.repository_id, found).await?;
        }
        renamed
    }

    async fn rename_to_listed(&self, member: &Member, found: &ForgeRepository) -> Result<(), AppError> {
        if self.free_name(found).await?.is_some() {
            return Err(name_taken());
        }
        self.rename(member.repository_id, &found.full_name).await
    }

    /// Follows a repository in a new mirror, or in the one that follows it individually.
    async fn register(&self, found: &ForgeRepository, first_fetch: &FirstFetch) -> Result<(), AppError> {
        let name = parse_name(&found.full_name)?;
        let base_url = self.forge.settings.url.as_str();
        let released = members::find_released(&self.app.database.session().await?, base_url, found.id).await?;
        let released = match released {
            Some(id) => self.is_mirror_of(id, found).await?.then_some(id),
            None => None,
        };
        self.trash_other_spellings(found).await?;
        match (self.free_name(found).await?, released) {
            (Some(id), _) => self.link(id, None, found, None).await?,
            // It was renamed while no connection followed it.
            (None, Some(id)) => {
                self.rename(id, &found.full_name).await?;
                self.link(id, None, found, None).await?;
            }
            (None, None) => self.link(Uuid::new_v4(), Some(&name), found, Some(first_fetch)).await?,
        }
        tracing::info!(forge = self.forge.name, repository = found.full_name, "following a repository");
        Ok(())
    }

    /// Whether a mirror with the id of `found`, which a removed connection left, is that of `found`.
    async fn is_mirror_of(&self, id: Uuid, found: &ForgeRepository) -> Result<bool, DatabaseError> {
        let identity = identities::find(&self.app.database.session().await?, self.forge.connection_id, id).await?;
        Ok(identity.is_some_and(|known| !known.is_other(Some(&found.full_name), found.created_at)))
    }

    /// In the forge, a new repository also replaces those that had its name in another case.
    async fn trash_other_spellings(&self, found: &ForgeRepository) -> Result<(), AppError> {
        let mirrors = identities::named(&self.app.database.session().await?, &found.full_name).await?;
        for mirror in mirrors {
            if mirror.connection_id == self.forge.connection_id && mirror.is_stopped && mirror.name != found.full_name {
                self.trash(mirror.repository_id, &mirror.name).await?;
            }
        }
        Ok(())
    }

    /// Makes the name of `found` available, unless a mirror of `found` has it. Returns that one's id.
    async fn free_name(&self, found: &ForgeRepository) -> Result<Option<Uuid>, AppError> {
        let Some(holder) = repositories::find_by_name(&self.app.database, &found.full_name).await? else {
            return Ok(None);
        };
        let id = holder.repository_id;
        let remote = remotes::find(&self.app.database.session().await?, id).await?.ok_or_else(name_taken)?;
        let is_ours =
            |connection: Uuid| connection == self.forge.connection_id || self.siblings.contains_key(&connection);
        let is_same = self.is_mirror_of(id, found).await?;
        let is_replaced = match (remote.connection_id, remote.upstream_id) {
            (None, Some(upstream_id)) if upstream_id == found.id && is_same => return Ok(Some(id)),
            (None, None) if has_url(&remote, found) => return Ok(Some(id)),
            // The mirror that a removed connection left.
            (None, _) => has_url(&remote, found),
            // Another process registered it while this one was stalled. A second mirror would send its refs again.
            (Some(connection), Some(upstream_id)) if is_ours(connection) && upstream_id == found.id => {
                return Ok(Some(id));
            }
            (Some(connection), Some(upstream_id)) if is_ours(connection) && self.wanted.contains_key(&upstream_id) => {
                // It gets another name in this listing, as in a swap.
                return self.rename(id, &format!("{}/renaming-{id}", self.forge.settings.org)).await.map(|()| None);
            }
            (Some(connection), _) => is_ours(connection) && remote.stopped.is_some(),
        };
        if !is_replaced {
            return Err(name_taken());
        }
        self.trash(id, &holder.name).await.map(|()| None)
    }

    async fn trash(&self, id: Uuid, name: &str) -> Result<(), AppError> {
        let request = DeleteRepository { expected_id: Some(id), ..Default::default() };
        Box::pin(lifecycle::delete(self.app, name, request)).await?;
        tracing::info!(repository = name, "moved a mirror to the trash, because a new repository has its name");
        Ok(())
    }

    async fn rename(&self, id: Uuid, name: &str) -> Result<(), AppError> {
        let name = parse_name(name)?;
        let repository = repositories::find_by_id(&self.app.database, id).await?;
        let repository = repository.ok_or_else(|| AppError::conflict("its mirror was deleted"))?;
        let details = json!({ "new_name": name.as_str(), "forge": self.forge.name });
        self.app
            .audited("repository.rename", &repository.name, details, Box::pin(self.storage.rename(&repository, &name)))
            .await
    }

    /// Commits the row, if there is a `new_name`, together with its remote and its endpoints.
    async fn link(
        &self,
        id: Uuid,
        new_name: Option<&RepoName>,
        found: &ForgeRepository,
        first_fetch: Option<&FirstFetch>,
    ) -> Result<(), AppError> {
        let mut session = self.app.database.session().await?;
        let transaction = session.transaction().await?;
        if let Some(name) = new_name {
            let path = name.relative_path();
            let row = NewRepository {
                repository_id: id,
                name: name.as_str(),
                storage_id: self.storage.storage_id,
                path: path.as_os_str().as_bytes(),
                origin: Origin::Hosted,
                object_format: ObjectFormat::Sha1,
            };
            if !members::insert_repository(&transaction, &row).await? {
                return Err(name_taken());
            }
        }
        if !members::link(&transaction, self.forge.connection_id, id, found, first_fetch).await? {
            return Err(AppError::conflict("the connection was removed"));
        }
        for endpoint in members::take_over_endpoints(&transaction, id).await? {
            tracing::info!(
                endpoint,
                repository = found.full_name,
                "an endpoint now receives from a replacement repository"
            );
        }
        Ok(transaction.commit().await?)
    }
}

/// Whether a remote has one of the clone URLs of `found`, in any spelling.
fn has_url(remote: &Remote, found: &ForgeRepository) -> bool {
    let page = |url: &RemoteUrl| url.web_url().map(|url| url.to_ascii_lowercase());
    let listed = |url: Option<&str>| page(&RemoteUrl::parse(url?).ok()?);
    let theirs = [page(&found.clone_url), listed(found.ssh_url.as_deref()), listed(found.public_clone_url.as_deref())];
    page(&remote.settings.url).is_some_and(|ours| theirs.contains(&Some(ours)))
}

fn parse_name(name: &str) -> Result<RepoName, AppError> {
    let problem = match RepoName::parse(name) {
        Ok(parsed) if parsed.as_str() == name => return Ok(parsed),
        Ok(_) => Message::from("a repository name must not end with .git"),
        Err(error) => error.to_string().into(),
    };
    Err(AppError::invalid(problem.because(Cause::InvalidName)))
}

fn name_taken() -> AppError {
    AppError::conflict(
        Message::from("another repository has this name; rename or delete it").because(Cause::NameConflict),
    )
}

/// A complete listing.
pub(super) struct Listing {
    pub(super) repositories: Vec<ForgeRepository>,
    /// Its start, by the forge's clock.
    pub(super) listed_at: Timestamp,
}

impl Listing {
    pub(super) async fn read(client: &Client, now: Timestamp) -> Result<Self, ForgeError> {
        let started = Instant::now();
        let repositories = client.repositories().await?;
        let by_forge = client.clock().and_then(|clock| clock.checked_sub(started.elapsed()).ok());
        let listed_at = by_forge.filter(|at| at.duration_since(now).abs() > CLOCK_ERROR).unwrap_or(now);
        Ok(Self { repositories, listed_at })
    }
}
