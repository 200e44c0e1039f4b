//! The facts that the oracle gets: the setup, what people did, what the CI server ran, and the pages.

use surehook_testkit::rng::SeededRng;

use super::people::{CommitNumber, RefChange};

/// One for each workflow of a pipeline.
pub(super) type Contexts = &'static [&'static str];

pub(super) struct Record {
    pub(super) setup: Setup,
    pub(super) updates: Vec<Update>,
    pub(super) pipelines: Vec<Pipeline>,
    /// The refs and commits for which the CI server has responded to surehook that it builds nothing.
    pub(super) declined: Vec<(String, CommitNumber)>,
    pub(super) paged: Vec<PagedBuild>,
    /// The refs and commits that `surehook status` shows as passed, although the CI server has not run them.
    pub(super) passed: Vec<(String, CommitNumber)>,
    /// The builds that were missing, although an endpoint that expects all builds was content.
    pub(super) missed_only_as_usual: Vec<String>,
    /// The endpoint for pushes says that it matches no status.
    pub(super) has_glob_notice: bool,
    pub(super) refusals: usize,
    /// The story, for people.
    pub(super) log: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) send: &'static str,
    /// The forge sends its webhooks to surehook, which otherwise only polls.
    pub(super) has_hook: bool,
    /// Pushes and pull requests have an endpoint each, whose glob matches only their contexts.
    pub(super) has_narrow_globs: bool,
    pub(super) has_result_deadline: bool,
    pub(super) has_unrelated_service: bool,
    pub(super) has_losses: bool,
    pub(super) has_wrong_glob: bool,
    /// Each endpoint has a twin that expects all builds.
    pub(super) has_twins: bool,
}

impl Setup {
    pub(super) fn draw(mut rng: SeededRng) -> Self {
        let send = *rng.pick(&["never", "if-missing", "if-missing", "if-missing", "always"]);
        Self {
            send,
            has_hook: rng.one_in(2),
            has_narrow_globs: rng.one_in(2),
            has_result_deadline: rng.one_in(2),
            has_unrelated_service: rng.one_in(3),
            has_losses: !rng.one_in(3),
            has_wrong_glob: rng.one_in(12),
            has_twins: rng.one_in(2),
        }
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Moment {
    pub(super) time_s: u64,
    pub(super) scene: usize,
    /// The number of the latest action of a person.
    pub(super) step: usize,
    /// Counts surehook's chances to poll. It may be unable to separate or order the events of one period.
    pub(super) poll_period: usize,
}

/// What the CI server does with a webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Build,
    NoPipeline,
    SkipMarker,
    OtherPath,
    OtherPusher,
    /// It builds only the pull request of this branch.
    HasPullRequest,
}

pub(super) struct Update {
    pub(super) change: RefChange,
    pub(super) at: Moment,
    /// For the forge's own webhook.
    pub(super) verdict: Verdict,
    /// The contexts that its pipeline would have.
    pub(super) contexts: Contexts,
    /// The forge has sent its webhook to surehook.
    pub(super) has_hook: bool,
    /// Its webhook would have started a pipeline, but was lost.
    pub(super) is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Forge,
    Person,
    Surehook,
}

#[derive(Clone)]
pub(super) struct Pipeline {
    pub(super) ref_name: String,
    pub(super) commit: CommitNumber,
    pub(super) contexts: Contexts,
    pub(super) origin: Origin,
    pub(super) at: Moment,
    pub(super) approved_at: Option<Moment>,
}

/// The build that a page names. A page stands for all builds that are missing, and names the newest.
pub(super) struct PagedBuild {
    pub(super) ref_name: String,
    pub(super) commit: CommitNumber,
    pub(super) at: Moment,
}
