//! Groups the updates that a CI server usually treats alike.

use super::pull_request::number_in;
use super::status::Trigger;

/// A branch that is named only by these words and by numbers usually has a rule of its own in a CI server.
const SPECIAL_WORDS: &str = "main master trunk develop development devel dev next release releases rel stable lts \
    maint maintenance support hotfix staging stage production prod live deploy qa uat preview alpha beta canary nightly \
    gh pages readonly queue renovate dependabot v x";
const FAMILY_CHARS_MAX: usize = 200;

/// A build of one update in a class is a precedent for the others. A *family* is a name up to its first digit or slash,
/// such as `v` or `release/`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpdateClass {
    OrdinaryBranch,
    /// The default branch, or a family of branches such as those for releases.
    SpecialBranch(String),
    /// A family of tags.
    Tag(String),
    PullRequest,
}

impl UpdateClass {
    pub fn of(ref_name: &str, default_branch: Option<&str>) -> Self {
        if number_in(ref_name).is_some() {
            return Self::PullRequest;
        }
        if let Some(tag) = ref_name.strip_prefix("refs/tags/") {
            return Self::Tag(family(tag));
        }
        match ref_name.strip_prefix("refs/heads/") {
            Some(branch) if Some(branch) == default_branch => {
                Self::SpecialBranch(format!("{branch:.FAMILY_CHARS_MAX$}"))
            }
            Some(branch) if is_special(branch) => Self::SpecialBranch(family(branch)),
            Some(_) => Self::OrdinaryBranch,
            None => Self::SpecialBranch(format!("refs/{}", family(ref_name.trim_start_matches("refs/")))),
        }
    }

    /// The kind and the family. They are stored, so they must not change.
    pub fn to_stored(&self) -> (&'static str, &str) {
        match self {
            Self::OrdinaryBranch => ("ordinary_branch", ""),
            Self::SpecialBranch(family) => ("special_branch", family),
            Self::Tag(family) => ("tag", family),
            Self::PullRequest => ("pull_request", ""),
        }
    }

    /// `None` for a kind of a later release.
    pub fn from_stored(kind: &str, family: String) -> Option<Self> {
        let all = [Self::OrdinaryBranch, Self::SpecialBranch(family.clone()), Self::Tag(family), Self::PullRequest];
        all.into_iter().find(|class| class.to_stored().0 == kind)
    }

    pub fn is_tag(&self) -> bool {
        matches!(self, Self::Tag(_))
    }

    pub fn is_special_branch(&self) -> bool {
        matches!(self, Self::SpecialBranch(_))
    }

    /// Whether a build with this trigger can be that of an update in the class.
    pub(super) fn fits(&self, trigger: Trigger) -> bool {
        match trigger {
            Trigger::Push => *self != Self::PullRequest,
            Trigger::Branch => matches!(self, Self::OrdinaryBranch | Self::SpecialBranch(_)),
            Trigger::Tag => self.is_tag(),
            Trigger::PullRequest => *self == Self::PullRequest,
            Trigger::Manual => true,
            Trigger::Unrelated | Trigger::Skipped => false,
        }
    }
}

fn family(name: &str) -> String {
    let first_part = name.split_inclusive('/').next().unwrap_or(name);
    first_part.chars().take_while(|character| !character.is_ascii_digit()).take(FAMILY_CHARS_MAX).collect()
}

fn is_special(branch: &str) -> bool {
    let first_part = branch.split('/').next().unwrap_or(branch);
    let mut words = first_part.split(|character: char| !character.is_alphabetic()).filter(|word| !word.is_empty());
    words.all(|word| SPECIAL_WORDS.split(' ').any(|special| special.eq_ignore_ascii_case(word)))
}
