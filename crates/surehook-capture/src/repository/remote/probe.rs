//! Checks that a followed repository can be fetched, without downloading it.

use secrecy::SecretString;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::PollError;
use surehook_git::remote::Upstream;
use surehook_runtime::admission;
use surehook_store::forges::budgets;
use surehook_store::forges::remotes::Remote;

use super::poll::Poller;

impl Poller {
    /// Lists the refs as a poll would. Records only its requests, in the connection's budget.
    pub async fn probe(&self, remote: &Remote) -> Result<(), PollError> {
        let credential = self.credential(remote).await?;
        let listed = self.probe_as(remote, credential.as_ref()).await;

        // A forge can refuse an app's token that it has just issued.
        let is_refused = listed.as_ref().is_err_and(|error| error.cause() == Cause::CredentialsRejected);
        if let Some(refused) = credential.filter(|_| is_refused)
            && let Some(token) = self.replace_token(remote, &refused).await?
        {
            return self.probe_as(remote, Some(&token)).await;
        }
        listed
    }

    async fn probe_as(&self, remote: &Remote, credential: Option<&SecretString>) -> Result<(), PollError> {
        let git = self.storage.git_as_owner()?;
        let upstream = Upstream::resolve(&git, &remote.settings, credential).await?;
        let listed = Box::pin(admission::exempt(upstream.list_refs())).await;

        if let Some(connection_id) = remote.connection_id {
            let session = self.storage.database.session().await.map_err(PollError::local)?;
            budgets::charge_git(&session, connection_id, upstream.requests().into()).await.map_err(PollError::local)?;
        }
        listed.map(drop)
    }
}
