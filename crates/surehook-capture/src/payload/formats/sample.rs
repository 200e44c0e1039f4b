//! Sample pushes, for validating templates and for test requests.

use jiff::Timestamp;
use surehook_core::model::pushes::payload::{Commit, Person, PushEvent, Repository};
use surehook_store::repositories::identity::RepositoryIdentity;

use super::Push;
use super::forge_push::rfc3339;
use crate::payload::native::EVENT_TYPE;

/// The text of a test. Like a real commit message, it has characters that a receiver can decode or escape wrongly.
pub(crate) const TEXT: &str = "This is a test from surehook, with é, ✓ & more.";

/// A push to the branch `surehook-test`. Its object ids are zeros, so a receiver finds nothing to build.
pub(crate) fn push(repository: Option<RepositoryIdentity>, now: Timestamp) -> Push {
    let repository = repository.unwrap_or_else(|| RepositoryIdentity {
        name: "surehook/test".into(),
        web_url: "https://git.example.com/surehook/test".into(),
        clone_url: "https://git.example.com/surehook/test.git".into(),
        ssh_url: Some("git@git.example.com:surehook/test.git".into()),
        forge_id: 0,
        created_at: now,
    });
    let zeros = gix::hash::Kind::Sha1.null().to_string();
    let person = Person { name: "surehook".into(), email: Some("surehook@example.com".into()) };
    let commit = Commit {
        id: zeros.clone(),
        tree_id: zeros.clone(),
        parents: vec![zeros.clone()],
        message: format!("{TEXT}\n"),
        timestamp: Some(rfc3339(now)),
        author: person.clone(),
        committer: person.clone(),
        added: vec!["added.txt".into()],
        removed: vec!["removed.txt".into()],
        modified: vec!["modified.txt".into()],
        ..Commit::default()
    };
    let event = PushEvent {
        event_type: EVENT_TYPE.into(),
        sequence: 1,
        repository: Repository { default_branch: Some("main".into()), ..Repository::default() },
        name: "refs/heads/surehook-test".into(),
        before: zeros.clone(),
        after: zeros,
        total_commits: 1,
        commits: vec![commit.clone()],
        head_commit: Some(commit),
        pusher: Some(person),
        ..PushEvent::default()
    };
    Push { event, repository, facts: Default::default(), recorded_at: now }
}

/// One push of each shape that a template should handle, with its description.
pub(crate) fn pushes() -> [(&'static str, Push); 4] {
    let single = push(None, Timestamp::UNIX_EPOCH);
    let mut several = single.clone();
    several.event.commits.extend_from_within(..);
    several.event.total_commits = 2;
    several.event.push_options = vec!["key=value".into()];
    let mut tag = single.clone();
    tag.event =
        PushEvent { name: "refs/tags/v1.0".into(), created: true, commits: Vec::new(), total_commits: 0, ..tag.event };
    let mut deletion = single.clone();
    deletion.event =
        PushEvent { deleted: true, head_commit: None, commits: Vec::new(), total_commits: 0, ..deletion.event };
    [
        ("a push of one commit", single),
        ("a push of several commits", several),
        ("a new tag", tag),
        ("a deletion", deletion),
    ]
}
