//! Keeps the chat informed about single builds, which pages combine.
//!
//! A page stores the builds that the chat has been sent, each as it was last reported. Its resolve says what has become
//! of them. Any other difference to the present is a *follow-up*, of which at most one is sent in a minute:
//!
//! - Builds that are missing and were not named, as when a second branch of a repository is lost.
//! - Named builds that have ended while their page stays open, or have got a result since it resolved.

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::alerts::builds::{AlertedBuild, CHAT_BUILDS_MAX, PageBuilds};
use surehook_core::model::alerts::message::ended_builds;
use surehook_core::model::alerts::problem::page::{Page, PageMessage};
use surehook_core::model::alerts::problem::{Kind, OpenProblem, subject_id};
use surehook_outbox::{DatabaseError, Transaction};
use surehook_store::alerts::pages;
use surehook_store::builds::outcomes;
use uuid::Uuid;

const PAUSE: SignedDuration = SignedDuration::from_mins(1);
const BUILDS_PER_PAGE_MAX: usize = 100;

/// The recent pages about missing builds, and what is missing now.
pub(crate) struct ReportedBuilds<'a> {
    transaction: &'a Transaction<'a>,
    /// Oldest first, each with the builds that are stored for it.
    pages: Vec<(Page, PageBuilds)>,
    missing: Vec<&'a AlertedBuild>,
    /// The endpoints that have a missing build.
    endpoint_ids: Vec<Uuid>,
}

/// Whether a follow-up about this page may still be needed after it has resolved.
pub(crate) fn awaits_result(page: &Page) -> bool {
    page.message.builds.listed.iter().any(|build| !build.result.is_final())
}

impl<'a> ReportedBuilds<'a> {
    /// `pages` are as they are stored now.
    pub(crate) fn new(
        transaction: &'a Transaction<'a>,
        pages: impl Iterator<Item = Page>,
        problems: &'a [OpenProblem],
    ) -> Self {
        let pages = pages.filter(|page| page.kind == Kind::BuildMissing);
        let problems = problems.iter().map(|open| &open.problem).filter(|problem| problem.kind == Kind::BuildMissing);
        let members = problems.clone().flat_map(|problem| &problem.members);
        Self {
            transaction,
            pages: pages.map(|page| (page.clone(), page.message.builds)).collect(),
            missing: members.flat_map(|member| &member.builds).collect(),
            endpoint_ids: problems.filter_map(|problem| subject_id(&problem.subject)).collect(),
        }
    }

    /// Records that a page has opened. Its chat message has no room for all builds, so the others need a follow-up.
    pub(crate) fn open(&mut self, message: &PageMessage) {
        if let Some(page) = self.page_mut(message.alert.alert_id) {
            page.message.builds.listed.truncate(CHAT_BUILDS_MAX);
            let named = page.message.builds.listed.clone();
            self.record(&named);
        }
    }

    /// Replaces the builds in the resolve of a page with what has become of them.
    pub(crate) async fn resolve(&mut self, page: &mut Page) -> Result<(), DatabaseError> {
        if page.kind != Kind::BuildMissing {
            return Ok(());
        }

        let mut ended = Vec::new();
        for build in &page.message.builds.listed {
            ended.extend(self.outcome_of(build).await?);
        }
        self.record(&ended);

        page.message.builds = self.report_ended(ended, page).await?;
        Ok(())
    }

    /// The follow-up that is due now, if any.
    pub(crate) async fn follow_up(&mut self, now: Timestamp) -> Result<Option<PageMessage>, DatabaseError> {
        // The database's clock can be set back.
        let is_recent = |sent_at: Timestamp| now.duration_since(sent_at).abs() < PAUSE;
        let mut pages = self.pages.iter().map(|(page, _)| page);
        if pages.any(|page| is_recent(page.opened_at()) || page.message.builds.followed_up_at.is_some_and(is_recent)) {
            return Ok(None);
        }

        let found = match self.name_further_builds() {
            Some(found) => Some(found),
            None => self.find_ended_builds().await?,
        };
        let Some((position, builds)) = found else { return Ok(None) };
        self.record(&builds.listed);

        let message = &mut self.pages[position].0.message;
        message.builds.followed_up_at = Some(now);
        let mut members = Vec::from_iter(builds.listed.iter().map(|build| build.repository.clone()));
        members.sort();
        members.dedup();
        Ok(Some(PageMessage { members, builds: PageBuilds { followed_up_at: Some(now), ..builds }, ..message.clone() }))
    }

    pub(crate) async fn save(self) -> Result<(), DatabaseError> {
        for (page, _) in self.pages.iter().filter(|(page, stored)| page.message.builds != *stored) {
            pages::save_builds(self.transaction, page).await?;
        }
        Ok(())
    }

    /// Adds the missing builds that the chat lacks to the newest open page. Returns its position, and those builds.
    fn name_further_builds(&mut self) -> Option<(usize, PageBuilds)> {
        let position = self.pages.iter().rposition(|(page, _)| page.is_open())?;
        let is_reported =
            |build: &AlertedBuild| self.named().any(|named| named.is_same(build) && named.result == build.result);
        let unreported = self.missing.iter().copied().filter(|build| !is_reported(build));
        let further = Vec::from_iter(unreported.take(CHAT_BUILDS_MAX).cloned());
        if further.is_empty() {
            return None;
        }

        let listed = &mut self.pages[position].0.message.builds.listed;
        listed.retain(|named| !further.iter().any(|build| build.is_same(named)));
        if listed.len() + further.len() > BUILDS_PER_PAGE_MAX {
            listed.retain(|named| !named.result.is_final());
            listed.drain(..(listed.len() + further.len()).saturating_sub(BUILDS_PER_PAGE_MAX));
        }
        listed.extend_from_slice(&further);
        Some((position, PageBuilds::new(further)))
    }

    /// The named builds that have a new outcome, with the position of the newest page that has one of them.
    async fn find_ended_builds(&self) -> Result<Option<(usize, PageBuilds)>, DatabaseError> {
        let mut newest = None;
        let mut ended: Vec<AlertedBuild> = Vec::new();
        for (position, (page, _)) in self.pages.iter().enumerate() {
            for named in page.message.builds.listed.iter().filter(|named| !named.result.is_final()) {
                // While a problem lists the build, its page may be about to resolve, which reports the outcome.
                if self.missing.iter().copied().chain(&ended).any(|build| build.is_same(named)) {
                    continue;
                }
                if let Some(build) = self.outcome_of(named).await?.filter(|build| build.result != named.result) {
                    newest = Some(position);
                    ended.push(build);
                }
            }
        }

        let Some(position) = newest else { return Ok(None) };
        Ok(Some((position, self.report_ended(ended, &self.pages[position].0).await?)))
    }

    /// `None` while the build is missing, and once it has expired.
    async fn outcome_of(&self, build: &AlertedBuild) -> Result<Option<AlertedBuild>, DatabaseError> {
        let outcome = outcomes::find(self.transaction, build).await?;
        Ok(outcome.and_then(|outcome| ended_builds::with_outcome(build, &outcome)))
    }

    /// Puts failures first, and adds what is still missing in the repositories of the builds and of their page.
    async fn report_ended(&self, mut ended: Vec<AlertedBuild>, page: &Page) -> Result<PageBuilds, DatabaseError> {
        ended.sort_by_key(|build| build.result);

        let mut repository_ids = Vec::from_iter(ended.iter().map(|build| build.repository_id));
        repository_ids.extend(page.named.iter().filter_map(|named| subject_id(named.id())));
        let mut endpoint_ids = self.endpoint_ids.clone();
        endpoint_ids.extend(subject_id(&page.message.alert.subject));

        let still_missing = outcomes::missing_refs(self.transaction, &endpoint_ids, &repository_ids).await?;
        Ok(PageBuilds { still_missing, ..PageBuilds::new(ended) })
    }

    /// Several pages can have a build, and one message reports it for all of them.
    fn record(&mut self, reported: &[AlertedBuild]) {
        for named in self.pages.iter_mut().flat_map(|(page, _)| &mut page.message.builds.listed) {
            if let Some(build) = reported.iter().find(|build| build.is_same(named)) {
                named.clone_from(build);
            }
        }
    }

    fn named(&self) -> impl Iterator<Item = &AlertedBuild> {
        self.pages.iter().flat_map(|(page, _)| &page.message.builds.listed)
    }

    fn page_mut(&mut self, page_id: Uuid) -> Option<&mut Page> {
        self.pages.iter_mut().map(|(page, _)| page).find(|page| page.id() == page_id)
    }
}
