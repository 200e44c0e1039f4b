//! Groups the updates that a CI server usually treats alike.

use super::pull_request::number_in;
use super::status::Trigger;

/// A branch that is named only by these words and by numbers usually has a rule of its own in a CI server.
const SPECIAL_WORDS: &str = "main master trunk develop development devel dev next release releases rel stable lts \
    maint maintenance support hotfix staging stage production prod live deploy qa uat preview alpha beta canary nightly \
    gh pages readonly queue renovate dependabot v x";
const FAMILY_CHARS_MAX: usize = 200;
const DOCUMENTATION_DIRECTORIES: [&str; 3] = ["doc", "docs", "documentation"];
const DOCUMENTATION_EXTENSIONS: [&str; 5] = ["md", "mdx", "markdown", "rst", "adoc"];
const DOCUMENTATION_FILES: [&str; 7] = ["readme", "changelog", "license", "licence", "copying", "notice", "authors"];

/// A build of one update in a class is a precedent for the others. A *family* is a name up to its first digit or slash,
/// such as `v` or `release/`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpdateClass {
    OrdinaryBranch,
    /// The default branch, with its name at the time.
    DefaultBranch(String),
    /// A family of branches, such as those for releases.
    SpecialBranch(String),
    /// A family of tags.
    Tag(String),
    PullRequest,
    /// A pull request and its ordinary branch, which share one build. Only precedents have this class.
    BranchWithPullRequest,
    /// A family of tags that get a build when their release is published. Only precedents have this class.
    Release {
        family: String,
        /// One of them got its release only after its deadline.
        is_late: bool,
    },
    /// The updates of another class that change only documentation. Only precedents have this class.
    Documentation(Box<UpdateClass>),
}

/// Whether some files have changed, and all are of the kinds that path filters commonly ignore.
pub fn is_only_documentation<'p>(paths: impl IntoIterator<Item = &'p String>) -> bool {
    let mut paths = paths.into_iter().peekable();
    paths.peek().is_some() && paths.all(|path| is_documentation(&path.to_lowercase()))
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
                Self::DefaultBranch(format!("{branch:.FAMILY_CHARS_MAX$}"))
            }
            Some(branch) if is_special(branch) => Self::SpecialBranch(family(branch)),
            Some(_) => Self::OrdinaryBranch,
            None => Self::SpecialBranch(format!("refs/{}", family(ref_name.trim_start_matches("refs/")))),
        }
    }

    /// The kind and the family. They are stored, so they must not change.
    pub fn to_stored(&self) -> (&'static str, String) {
        match self {
            Self::OrdinaryBranch => ("ordinary_branch", String::new()),
            Self::DefaultBranch(name) => ("default_branch", name.clone()),
            Self::SpecialBranch(family) => ("special_branch", family.clone()),
            Self::Tag(family) => ("tag", family.clone()),
            Self::PullRequest => ("pull_request", String::new()),
            Self::BranchWithPullRequest => ("branch_with_pull_request", String::new()),
            Self::Release { family, is_late } => (if *is_late { "late_release" } else { "release" }, family.clone()),
            Self::Documentation(class) => ("documentation", class.to_key()),
        }
    }

    /// [`Self::to_stored`] as one text.
    pub(crate) fn to_key(&self) -> String {
        let (kind, family) = self.to_stored();
        format!("{kind} {family}")
    }

    /// `None` for a kind of a later release.
    pub fn from_stored(kind: &str, family: String) -> Option<Self> {
        if kind == "documentation" {
            let (kind, family) = family.split_once(' ')?;
            return Some(Self::from_stored(kind, family.to_owned())?.documentation());
        }
        let all = [
            Self::OrdinaryBranch,
            Self::DefaultBranch(family.clone()),
            Self::SpecialBranch(family.clone()),
            Self::Tag(family.clone()),
            Self::Release { family: family.clone(), is_late: false },
            Self::Release { family, is_late: true },
            Self::PullRequest,
            Self::BranchWithPullRequest,
        ];
        all.into_iter().find(|class| class.to_stored().0 == kind)
    }

    pub(crate) fn documentation(&self) -> Self {
        Self::Documentation(Box::new(self.clone()))
    }

    /// `None` unless it is a class of tags.
    pub(crate) fn release(&self, is_late: bool) -> Option<Self> {
        if let Self::Tag(family) = self { Some(Self::Release { family: family.clone(), is_late }) } else { None }
    }

    pub(crate) fn is_release(&self) -> bool {
        matches!(self, Self::Release { .. })
    }

    pub(crate) fn without_documentation(&self) -> &Self {
        if let Self::Documentation(class) = self { class } else { self }
    }

    pub fn is_tag(&self) -> bool {
        matches!(self, Self::Tag(_))
    }

    /// The default branch is special too.
    pub fn is_special_branch(&self) -> bool {
        matches!(self, Self::DefaultBranch(_) | Self::SpecialBranch(_))
    }

    /// Whether a build in this class is a precedent for `other`. That of the default branch stays with both its role
    /// and its name, because a CI server that ignores a renamed default branch is broken.
    pub(crate) fn is_precedent_for(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::DefaultBranch(_), Self::DefaultBranch(_)) => true,
            (Self::DefaultBranch(name), Self::SpecialBranch(family))
            | (Self::SpecialBranch(family), Self::DefaultBranch(name)) => name == family,
            (Self::Documentation(built), Self::Documentation(other)) => built.is_precedent_for(other),
            _ => self == other,
        }
    }

    /// Its updates, for people.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::OrdinaryBranch => "pushes to ordinary branches".into(),
            Self::DefaultBranch(name) => format!("pushes to {name}"),
            Self::SpecialBranch(family) if family.is_empty() => "pushes to numbered branches".into(),
            Self::SpecialBranch(family) => format!("pushes to {family}*"),
            Self::Tag(family) if family.is_empty() => "numbered tags".into(),
            Self::Tag(family) => format!("tags {family}*"),
            Self::PullRequest | Self::BranchWithPullRequest => "pull requests".into(),
            Self::Release { family, .. } => Self::Tag(family.clone()).describe(),
            Self::Documentation(class) => class.describe(),
        }
    }

    /// Whether a build with this trigger can be that of an update in the class.
    pub(crate) fn fits(&self, trigger: Trigger) -> bool {
        match trigger {
            Trigger::Push => *self != Self::PullRequest,
            Trigger::Branch => *self == Self::OrdinaryBranch || self.is_special_branch(),
            Trigger::Tag => self.is_tag(),
            Trigger::PullRequest => *self == Self::PullRequest,
            Trigger::Manual | Trigger::Release => true,
            Trigger::Unrelated | Trigger::Skipped => false,
        }
    }
}

fn is_documentation(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    path.split_once('/').is_some_and(|(directory, _)| DOCUMENTATION_DIRECTORIES.contains(&directory))
        || name.rsplit_once('.').is_some_and(|(_, extension)| DOCUMENTATION_EXTENSIONS.contains(&extension))
        || DOCUMENTATION_FILES.contains(&name.trim_end_matches(".txt"))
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
