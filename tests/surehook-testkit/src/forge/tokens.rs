//! The kinds of token that GitHub has, and the expiry of a token.

use jiff::Timestamp;

use super::{Dialect, MockForge, Repository, State};

/// What the token may do. The other forges differ only in whether it sees private repositories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TokenKind {
    /// A classic token of an owner, with `repo` and `admin:org_hook`.
    #[default]
    Owner,
    /// A classic token with `repo`. The organization's webhooks are not found.
    Classic,
    /// An approved fine-grained token that can read. Check runs and the organization's webhooks are forbidden.
    FineGrained,
    /// A fine-grained token that no owner has approved. It also sees only public repositories, without any error.
    AwaitingApproval,
}

/// The properties of the accepted token.
#[derive(Default)]
pub(super) struct TokenGrant {
    kind: TokenKind,
    pub(super) expires_at: Option<Timestamp>,
}

impl MockForge {
    /// Changes what the token may do.
    pub fn set_token_kind(&self, kind: TokenKind) {
        self.state.lock().grant.kind = kind;
    }

    /// Sets the expiry that GitHub and GitLab state. The token keeps working.
    pub fn set_token_expiry(&self, expires_at: Option<Timestamp>) {
        self.state.lock().grant.expires_at = expires_at;
    }
}

impl State {
    pub(super) fn token_sees(&self, repository: &Repository) -> bool {
        !(repository.is_hidden || (repository.is_private && self.grant.kind == TokenKind::AwaitingApproval))
    }

    /// The status and message with which GitHub refuses this route to the token.
    pub(super) fn token_refusal(&self, route: &str) -> Option<(u16, &'static str)> {
        let is_hook = route.starts_with("/orgs/") && route.contains("/hooks");
        match self.grant.kind {
            _ if self.dialect != Dialect::Github => None,
            TokenKind::Classic if is_hook => Some((404, "Not Found")),
            TokenKind::FineGrained | TokenKind::AwaitingApproval if is_hook || route.ends_with("/check-runs") => {
                Some((403, "Resource not accessible by personal access token"))
            }
            _ => None,
        }
    }

    pub(super) fn expiry_header(&self) -> Option<(&'static str, String)> {
        let expires_at = self.grant.expires_at.filter(|_| self.dialect == Dialect::Github)?;
        Some(("GitHub-Authentication-Token-Expiration", expires_at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()))
    }
}
