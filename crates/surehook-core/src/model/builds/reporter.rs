//! Tells the statuses of CI servers from those of previews and bots, which say nothing about the tests.
//!
//! Suppose that a commit has `ci/test`, `Vercel` and `renovate/stability-days`. With `--expect-builds usual`, the glob
//! `*` accepts only `ci/test`: Vercel's success would hide a lost build, and Renovate's status stays pending for days.
//! In a repository without a CI server, the preview is the build. A bot's status never is.

use super::Report;
use super::status::Trigger;

/// The glob that leaves the choice of contexts to surehook.
pub(super) const ANY_CONTEXT: &str = "*";

/// Only its name gives a service away: it reports on at least as many heads as the CI server does.
const BOT_WORDS: &str = "codecov coveralls sonarcloud snyk gitguardian coderabbit mergify renovate cla dco wip";
const PREVIEW_WORDS: &str = "preview previews vercel netlify cloudflare amplify readthedocs chromatic atlantis";
/// Unlike `atlantis/plan`, it stays pending until a person acts.
const ATLANTIS_APPLY: &str = "atlantis/apply";
/// The rest of such a context is the name of a job, which can have any word.
const CI_PREFIXES: [&str; 5] = ["ci/", "continuous-integration/", "buildbot/", "buildkite/", "jenkins/"];

/// The kind of service behind a status, ordered by how much it says about the build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reporter {
    Bot,
    Preview,
    CiServer,
}

/// Whether a context is that of a preview or a bot.
pub(crate) fn is_auxiliary(context: &str) -> bool {
    Reporter::named_in(context) != Reporter::CiServer
}

impl Reporter {
    /// A forge names the trigger only for the jobs of its own CI.
    pub(super) fn of(report: &Report) -> Self {
        if report.origin.trigger.is_some() { Self::CiServer } else { Self::named_in(&report.status.context) }
    }

    pub(super) fn named_in(context: &str) -> Self {
        let context = context.to_lowercase();
        if Trigger::named_in(&context).is_some() || CI_PREFIXES.iter().any(|prefix| context.starts_with(prefix)) {
            Self::CiServer
        } else if has_word(&context, BOT_WORDS) || context.starts_with(ATLANTIS_APPLY) {
            Self::Bot
        } else if has_word(&context, PREVIEW_WORDS) {
            Self::Preview
        } else {
            Self::CiServer
        }
    }

    /// The kind whose statuses are the builds, where all of these report.
    pub(super) fn builder_among(reporters: impl IntoIterator<Item = Self>) -> Self {
        reporters.into_iter().fold(Self::Preview, Ord::max)
    }
}

fn has_word(context: &str, known_words: &str) -> bool {
    let mut words = context.split(|character: char| !character.is_alphanumeric());
    words.any(|word| known_words.split(' ').any(|known| known == word))
}
