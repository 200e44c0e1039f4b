//! Reads the title and author of a pull request from any forge's webhook, to label lists.

use serde::Deserialize;

/// What people know a pull request by.
#[derive(Debug, Default)]
pub struct PullRequestHeading {
    /// Its title at the time of the webhook.
    pub title: Option<String>,
    /// The login of its author. On GitLab, the name of its last commit's author.
    pub author: Option<String>,
    /// The login of the account that has caused the webhook.
    pub sender: Option<String>,
    /// Its page, as reported. It can have any scheme.
    pub url: Option<String>,
}

impl PullRequestHeading {
    /// Empty for another kind of body.
    pub fn read(body: &[u8]) -> Self {
        let Ok(Body { pull_request, sender }) = serde_json::from_slice(body) else { return Self::default() };
        // GitLab gives only the id of a merge request's author.
        let author = pull_request.user.or(pull_request.last_commit.and_then(|commit| commit.author));
        Self {
            title: pull_request.title,
            author: author.and_then(|author| author.login.or(author.name)),
            sender: sender.and_then(|sender| sender.login),
            url: pull_request.html_url.or(pull_request.url),
        }
    }
}

#[derive(Deserialize)]
struct Body {
    #[serde(alias = "object_attributes")]
    pull_request: Fields,
    sender: Option<Person>,
}

#[derive(Deserialize)]
struct Fields {
    title: Option<String>,
    html_url: Option<String>,
    /// The page on GitLab, which has no `html_url`.
    url: Option<String>,
    user: Option<Person>,
    last_commit: Option<LastCommit>,
}

#[derive(Deserialize)]
struct LastCommit {
    author: Option<Person>,
}

#[derive(Deserialize)]
struct Person {
    login: Option<String>,
    name: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_author_is_not_the_sender() {
        for body in [
            r#"{"sender":{"login":"bot"},"pull_request":{"url":"api","html_url":"page","title":"Fix","user":{"login":"shop-team"}}}"#,
            r#"{"user":{"name":"bot"},"object_attributes":{"url":"page","title":"Fix","last_commit":{"author":{"name":"shop-team"}}}}"#,
        ] {
            let heading = PullRequestHeading::read(body.as_bytes());
            assert_eq!((heading.title.as_deref(), heading.author.as_deref()), (Some("Fix"), Some("shop-team")));
            assert_eq!(heading.url.as_deref(), Some("page"));
        }
        assert_eq!(PullRequestHeading::read(b"").title, None);
    }
}
