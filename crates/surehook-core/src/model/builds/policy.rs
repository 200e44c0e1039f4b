//! The settings of an endpoint that decide about its builds, and what follows from them.

use surehook_outbox::model::send_mode::SendMode;
use surehook_outbox::store::monitoring::endpoint_checks::BuildDeadline;
use uuid::Uuid;

use crate::model::builds::facts::context_glob::{ANY_CONTEXT, ContextGlob};
use crate::model::builds::facts::demand::ExpectedPullRequests;

/// The seconds allowed for a first status, and for a result.
pub(crate) type Limits = (i32, Option<i32>);

/// How one endpoint judges builds. The default accepts any status, as an endpoint that expects no build does.
#[derive(Clone, Debug)]
pub struct Policy {
    pub endpoint_id: Uuid,
    /// The glob for the contexts that count.
    pub context: String,
    pub limits: Limits,
    pub pull_requests: ExpectedPullRequests,
    /// A build can be missing only if the CI server has built that kind of update.
    pub expects_only_usual: bool,
    /// The CI server builds a commit only once, so no other push competes for its builds.
    pub shares_builds: bool,
    pub send: SendMode,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            endpoint_id: Uuid::nil(),
            context: ANY_CONTEXT.to_owned(),
            limits: (0, None),
            pull_requests: ExpectedPullRequests::All,
            expects_only_usual: false,
            shares_builds: false,
            send: SendMode::Always,
        }
    }
}

impl Policy {
    pub fn of(deadline: &BuildDeadline) -> Self {
        Self {
            endpoint_id: deadline.endpoint_id,
            context: deadline.context.clone(),
            limits: (deadline.within_s, deadline.result_within_s),
            pull_requests: deadline.pull_requests.parse().unwrap_or_default(),
            expects_only_usual: deadline.expects_only_usual,
            shares_builds: deadline.shares_builds,
            send: deadline.send,
        }
    }

    pub fn glob(&self) -> ContextGlob {
        ContextGlob::parse(&self.context).unwrap_or(ContextGlob::Invalid)
    }

    /// Whether an operator has named the CI server's contexts.
    pub fn is_glob_chosen(&self) -> bool {
        self.context != ANY_CONTEXT
    }

    /// Whether surehook tells the CI server's statuses from those of bots, previews and other services.
    pub fn chooses_contexts(&self) -> bool {
        self.expects_only_usual && !self.is_glob_chosen()
    }

    /// Whether the CI server keeps the forge's webhook, so that a build can start before surehook learns of its update.
    pub fn has_own_webhook(&self) -> bool {
        self.send != SendMode::Always
    }

    /// Whether a marker such as `[skip ci]` can excuse a build, even if the endpoint's filters ignore it.
    pub fn honors_skip_markers(&self) -> bool {
        self.expects_only_usual || self.send == SendMode::IfMissing
    }

    /// Whether the endpoint may send a webhook that it has not sent yet. That includes `--send always`, because a webhook
    /// can have been withheld before the option was set.
    pub fn may_rescue(&self) -> bool {
        self.send != SendMode::Never
    }
}
