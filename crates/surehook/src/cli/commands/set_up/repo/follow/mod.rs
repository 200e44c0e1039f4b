//! The `repo` subcommands for followed repositories.

mod access;
mod text;

use clap::{Args, Subcommand};
use surehook_app::forges::remotes::{FetchRemote, FollowRemote, RemoteQuery, UpdateRemote};

use self::access::AccessArgs;
pub(crate) use self::access::{read_credential, read_file};
use crate::cli::arguments::values::parse_s;
use crate::cli::client::Client;
use crate::cli::output::{CliError, Out, page_request};

/// The subcommands for followed repositories.
#[derive(Debug, Subcommand)]
pub(crate) enum FollowCommand {
    /// Mirror a repository from any Git server, and send webhooks for its changes
    #[command(after_help = "Examples:\n  \
        surehook repo follow https://github.com/team/app.git --token-file token.txt\n  \
        surehook repo follow git@example.com:team/app.git --ssh-key-file key --known-hosts-file hosts\n\n\
        The command returns after the first fetch. From then on, the server polls the remote. Pushes between two \
        fetches are combined into one event per ref.")]
    Follow(FollowArgs),
    /// List followed repositories, or show one
    #[command(after_help = "Examples:\n  surehook repo remotes --failing\n  surehook repo remotes team/app")]
    Remotes(RemotesArgs),
    /// Change the URL, credentials or interval of a followed repository, or pause it
    #[command(after_help = "Examples:\n  \
        surehook repo set-remote team/app --token-file token.txt\n  \
        surehook repo set-remote team/app --paused true\n\n\
        A new URL or new credentials are saved only if they work.")]
    SetRemote(SetRemoteArgs),
    /// Fetch a followed repository now
    #[command(after_help = "Example:\n  surehook repo fetch team/app")]
    Fetch {
        /// Repository name or id
        name: String,
        /// Apply deletions even if all or most refs are missing upstream
        #[arg(long)]
        prune: bool,
    },
    /// Stop following a remote, and keep the mirror as a hosted repository
    #[command(after_help = "Example:\n  surehook repo unfollow team/app\n\n\
        This deletes the stored credentials. To stop temporarily, use `repo set-remote --paused true`. To remove the \
        mirror too, use `repo delete`.")]
    Unfollow {
        /// Repository name or id
        name: String,
    },
}

/// Options of `repo follow`.
#[derive(Debug, Args)]
pub(crate) struct FollowArgs {
    /// HTTPS, HTTP, SSH or file:// clone URL, without credentials
    url: String,
    /// Repository name [default: the URL's path]
    #[arg(long)]
    name: Option<String>,
    /// Time between polls [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = parse_s)]
    interval: Option<i32>,
    /// Also send a webhook for each existing branch and tag
    #[arg(long)]
    send_existing: bool,
    #[command(flatten)]
    access: AccessArgs,
}

/// Options of `repo remotes`.
#[derive(Debug, Args)]
pub(crate) struct RemotesArgs {
    /// Show this repository in detail
    #[arg(conflicts_with_all = ["failing", "cursor"])]
    name: Option<String>,
    /// List only those with a failed poll, rejected inbound webhooks or refs set aside
    #[arg(long)]
    failing: bool,
    /// Maximum number of rows
    #[arg(long, default_value_t = 1000, value_parser = 1..=1000)]
    limit: i64,
    /// Continue a previous listing
    #[arg(long)]
    cursor: Option<String>,
}

/// Options of `repo set-remote`.
#[derive(Debug, Args)]
pub(crate) struct SetRemoteArgs {
    /// Repository name or id
    name: String,
    /// New clone URL; for another server, pass the credentials again
    #[arg(long)]
    url: Option<String>,
    /// Time between polls
    #[arg(long, value_name = "DURATION", value_parser = parse_s)]
    interval: Option<i32>,
    /// Suspend or resume polling
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    paused: Option<bool>,
    /// Replace the secret of the inbound hook, and print the new one
    #[arg(long)]
    rotate_hook_secret: bool,
    /// Delete the stored token
    #[arg(long, conflicts_with = "token_file")]
    no_token: bool,
    #[command(flatten)]
    access: AccessArgs,
}

pub(super) async fn execute(client: Client<'_>, command: FollowCommand, out: Out) -> Result<(), CliError> {
    match command {
        FollowCommand::Follow(FollowArgs { url, name, interval, send_existing, access }) => {
            let request = FollowRemote { url, name, interval_s: interval, send_existing, access: access.read().await? };
            out.with_warnings(&client.follow_remote(request).await?, text::followed)
        }
        FollowCommand::Remotes(RemotesArgs { name: Some(name), .. }) => {
            let remote = client.show_remote(&name).await?;
            out.one(&remote, || text::details(&remote))
        }
        FollowCommand::Remotes(RemotesArgs { name: None, failing, limit, cursor }) => {
            let page = client.list_remotes(RemoteQuery { failing }, page_request(limit, cursor)).await?;
            out.page(&page, text::empty_list(failing), text::list_row)
        }
        FollowCommand::SetRemote(SetRemoteArgs {
            name,
            url,
            interval,
            paused,
            rotate_hook_secret,
            no_token,
            access,
        }) => {
            let mut access = access.read().await?;
            access.token = access.token.or(no_token.then(String::new));
            let request = UpdateRemote { url, interval_s: interval, paused, rotate_hook_secret, access };
            out.with_warnings(&client.update_remote(&name, request).await?, text::updated)
        }
        FollowCommand::Fetch { name, prune } => {
            let fetched = client.fetch_remote(&name, FetchRemote { prune }).await?;
            out.one(&fetched, || text::fetched(&fetched))
        }
        FollowCommand::Unfollow { name } => out.with_warnings(&client.unfollow_remote(&name).await?, text::unfollowed),
    }
}
