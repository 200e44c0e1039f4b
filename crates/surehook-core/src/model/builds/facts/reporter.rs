//! Classifies the service behind a status: a recognized CI server, a preview, a bot, or an unknown one.
//!
//! Suppose that a commit has `ci/test`, `Vercel` and `renovate/stability-days`. Only `ci/test` says anything about the
//! tests: Vercel's success would hide a lost build, and Renovate's status stays pending for days. In a repository
//! without a CI server, the preview is the build. A bot's status never is. `labels/roles` applies this.

use super::context_parts::ContextParts;
use super::status::{Report, Trigger};

const BOT_WORDS: &str = "codecov coveralls sonarcloud snyk gitguardian coderabbit mergify renovate cla dco wip";
const PREVIEW_WORDS: &str = "preview previews vercel netlify cloudflare amplify readthedocs chromatic atlantis";
/// Unlike `atlantis/plan`, the first stays pending until a person acts.
const BOT_PREFIXES: [&str; 4] = ["atlantis/apply", "verification/cla-", "cla-assistant", "cla-bot"];
/// The rest of such a context is the name of a job or project, which can have any word.
const CI_PREFIXES: [&str; 7] =
    ["ci/", "continuous-integration/", "buildbot/", "buildkite/", "jenkins/", "teamcity/", "aws codebuild "];
/// The slugs of the apps through which CI servers report check runs have one of these at the start of a word.
const CI_APPS: &str = "github-actions appveyor azure-pipelines bitrise buildkite circleci cirrus-ci codemagic \
    google-cloud-build jenkins semaphore teamcity travis-ci xcode-cloud";
/// The events whose workflows accompany a pull request, such as a labeler or an assistant that answers reviews.
pub const INCIDENTAL_EVENTS: [&str; 3] = ["pull_request_target", "pull_request_review", "pull_request_review_comment"];
/// For a branch without earlier builds, a context with one of these words is assumed to be a tag's.
const TAG_WORDS: [&str; 3] = ["tag", "tags", "release"];

/// How a CI server learns of an update, which decides how a person starts a lost build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CiKind {
    /// The forge's own workflows, which need no webhook.
    Actions,
    /// The forge's own pipelines, which need none either.
    Pipelines,
    /// It gets webhooks, or nothing is known about it.
    External,
}

/// The kind of service behind a status, ordered by how much it says about the build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reporter {
    Bot,
    /// It is the build only if nothing better reports. That also suits a context which merely contains a bot's name.
    Preview,
    /// A recognized CI server, or a service of which nothing is known.
    CiServer,
}

/// One workflow, pipeline or CI server, whichever event has started it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Workflow {
    pub(crate) id: String,
    /// For people.
    pub(crate) name: String,
    /// The name is that of one of its jobs.
    pub(crate) is_named_by_job: bool,
}

/// Whether a [`Workflow::id`] is that of a workflow of GitHub Actions.
pub(crate) fn is_github_workflow(id: &str) -> bool {
    id.strip_prefix("workflow ").is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Whether a context is that of a preview or a bot.
pub(crate) fn is_auxiliary(context: &str) -> bool {
    Reporter::named_in(context) != Reporter::CiServer
}

pub(crate) fn has_tag_word(context: &str) -> bool {
    context.split(|character: char| !character.is_alphanumeric()).any(|word| TAG_WORDS.contains(&word))
}

impl Reporter {
    pub(crate) fn of(report: &Report) -> Self {
        if report.has_ci_origin() { Self::CiServer } else { Self::named_in(&report.status.context) }
    }

    pub(crate) fn named_in(context: &str) -> Self {
        let context = context.to_lowercase();
        if is_ci_context(&context) {
            Self::CiServer
        } else if is_bot_context(&context) {
            Self::Bot
        } else if has_word(&context, PREVIEW_WORDS) || has_word(&context, BOT_WORDS) {
            Self::Preview
        } else {
            Self::CiServer
        }
    }

    /// The kind whose statuses are the builds, where all of these report.
    pub(crate) fn builder_among(reporters: impl IntoIterator<Item = Self>) -> Self {
        if reporters.into_iter().any(|reporter| reporter == Self::CiServer) { Self::CiServer } else { Self::Preview }
    }
}

impl CiKind {
    /// Gitea's Actions report plain statuses, such as `CI / test (push)`.
    pub fn named_in(context: &str) -> Self {
        if ContextParts::of(context).is_of_actions { Self::Actions } else { Self::External }
    }
}

impl Report {
    /// Whether it is known to be a CI server's work on the commit's own code.
    pub fn is_recognized(&self) -> bool {
        !self.is_incidental() && (self.has_ci_origin() || is_ci_context(&self.status.context.to_lowercase()))
    }

    /// The kind of CI server that has reported it.
    pub fn ci_kind(&self) -> CiKind {
        if self.origin.is_of_github_actions() {
            CiKind::Actions
        } else if self.origin.is_pipeline() {
            CiKind::Pipelines
        } else {
            CiKind::named_in(&self.status.context)
        }
    }

    pub(crate) fn is_incidental(&self) -> bool {
        let event = self.composed_context().and_then(|context| ContextParts::of(context).event);
        self.origin.is_incidental || event.is_some_and(|event| INCIDENTAL_EVENTS.contains(&event))
    }

    /// The forge's id separates workflows where it has one, because the name of each run can differ.
    pub(crate) fn workflow(&self) -> Workflow {
        let context = &self.status.context;
        if let Some((id, is_run)) = self.origin.workflow_id() {
            return Workflow { id: format!("workflow {id}"), name: context.clone(), is_named_by_job: !is_run };
        }

        let name = match self.origin.app() {
            Some(app) => app.to_owned(),
            None if self.has_ci_origin() => "pipeline".to_owned(),
            None => ContextParts::of(context).workflow(),
        };
        let mut id = name.to_lowercase();
        // A name such as `Workflow 2` is not GitHub's id.
        if is_github_workflow(&id) {
            id.insert_str(0, "named ");
        }
        Workflow { id, name, is_named_by_job: false }
    }

    /// A forge names the trigger only for the jobs of its own CI.
    fn has_ci_origin(&self) -> bool {
        let origin = &self.origin;
        origin.trigger.is_some()
            || origin.workflow_id().is_some()
            || origin.is_pipeline()
            || origin.app().is_some_and(is_ci_app)
    }
}

/// A team names the app of its own server, as in `ci-jenkins-acme`. The word `ci` alone is also in the names of reviews.
fn is_ci_app(slug: &str) -> bool {
    let starts_word = |at: usize| !slug[..at].ends_with(char::is_alphanumeric);
    CI_APPS.split_whitespace().any(|known| slug.match_indices(known).any(|(at, _)| starts_word(at)))
}

/// `context` is in lowercase.
fn is_ci_context(context: &str) -> bool {
    Trigger::named_in(context).is_some() || CI_PREFIXES.iter().any(|prefix| context.starts_with(prefix))
}

/// A bot's name stands alone, as in `security/snyk (acme)`. In `cla-service/test`, it is part of a project's name.
fn is_bot_context(context: &str) -> bool {
    context.split([' ', '/', ':', '(', ')']).any(|word| BOT_WORDS.split(' ').any(|known| known == word))
        || BOT_PREFIXES.iter().any(|prefix| context.starts_with(prefix))
}

fn has_word(context: &str, known_words: &str) -> bool {
    let mut words = context.split(|character: char| !character.is_alphanumeric());
    words.any(|word| known_words.split(' ').any(|known| known == word))
}
