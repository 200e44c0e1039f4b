//! The words of the endpoint form for each value of `send`.

use surehook_outbox::model::send_mode::SendMode;

/// Its entry in the form's list.
pub(super) fn label(mode: SendMode) -> &'static str {
    match mode {
        SendMode::Always => "Always",
        SendMode::IfMissing => "If a build is missing",
        SendMode::Never => "Never, only alert",
        SendMode::Latest => "Only the newest update",
        SendMode::IfPassed => "Only the newest update, once it has passed",
    }
}

/// Its title and its consequence, if it is a choice for a CI server that has a forge's webhook.
pub(super) fn beside_forge(mode: SendMode) -> Option<(&'static str, &'static str)> {
    match mode {
        SendMode::Always => Some((
            "Send every webhook",
            "A hosted repository needs this. In a forge, turn off the CI's own webhook, or everything is built twice.",
        )),
        SendMode::IfMissing => {
            Some(("Send lost webhooks", "The CI keeps its own webhook, and surehook sends one if no build starts."))
        }
        SendMode::Never => Some((
            "Only alert",
            "The CI keeps its own webhook, and surehook alerts if a build is missing. Start here for a forge's repositories.",
        )),
        SendMode::Latest | SendMode::IfPassed => None,
    }
}
