//! Stores what a forge's webhook says about a ref update: its account, and what the webhook subscribes to.

use surehook_forge::hooks::{PushHook, PushedBranch, Pusher};
use surehook_outbox::{DatabaseError, Sql};
use surehook_store::forges::pushers::{self, ForgePusher, PushedRef};
use surehook_store::forges::silence::{self, HookTopic};
use uuid::Uuid;

/// `is_identified` says that the webhook is known to be about the repository of the mirror.
pub(super) async fn record(
    client: &impl Sql,
    connection_id: Uuid,
    upstream_id: i64,
    push: &PushHook,
    is_identified: bool,
) -> Result<(), DatabaseError> {
    if let Some(pushed) = pushed_ref(push, push.after.as_deref())
        && let Some(Pusher { name, account_id, email }) = push.pusher.clone()
    {
        let before = pushed_ref(push, push.before.as_deref()).filter(|_| is_identified);
        let pusher = ForgePusher { name, account_id, email };
        pushers::record(client, connection_id, upstream_id, &pushed, &pusher, before.as_ref()).await?;
    }
    // A webhook that has sent this event can be expected to report these changes.
    let topics: &[HookTopic] = match push.branch {
        None => return Ok(()),
        Some(PushedBranch::Default) => &[HookTopic::DefaultBranch],
        Some(PushedBranch::Other) => &[HookTopic::DefaultBranch, HookTopic::OtherBranch],
    };
    silence::expect(client, connection_id, topics).await
}

/// `None` if `value` is not an object id.
fn pushed_ref(push: &PushHook, value: Option<&str>) -> Option<PushedRef> {
    PushedRef::parse(push.ref_name.as_deref()?, value?)
}
