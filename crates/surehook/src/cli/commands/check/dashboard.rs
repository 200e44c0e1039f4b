//! `surehook dashboard`: prints a one-time sign-in link, or signs out every browser.

use clap::Args;
use surehook_app::access::sessions::{self, LINK_LIFETIME_MIN, SignInLink};
use surehook_app::wording::count;

use crate::cli::client::connect::with_app;
use crate::cli::globals::Globals;
use crate::cli::output::{CliError, Out};

/// Options of `surehook dashboard`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  surehook dashboard\n  surehook dashboard --url https://git.example.com\n  \
                        surehook dashboard --sign-out-all")]
pub(crate) struct DashboardArgs {
    /// Base URL at which your browser reaches a server or worker [default: the server's public URL]
    #[arg(long, value_name = "URL", value_parser = surehook_core::config::urls::public_url)]
    url: Option<String>,
    /// Sign out every browser and cancel unused links
    #[arg(long, conflicts_with = "url")]
    sign_out_all: bool,
}

pub(crate) async fn run(globals: &Globals, args: DashboardArgs, out: Out) -> Result<(), CliError> {
    with_app(globals, async |app| {
        if args.sign_out_all {
            let result = sessions::end_all(app).await?;
            return out.one(&result, || format!("Ended {}.", count(result.ended, "session", "sessions")));
        }
        let configured = || surehook_core::config::urls::public_url(&globals.configuration.settings.public_url).ok();
        let link = sessions::create_link(app, args.url.or_else(configured)).await?;
        out.verbatim(&link, || invitation(&link))
    })
    .await
}

pub(crate) fn invitation(link: &SignInLink) -> String {
    format!(
        "Open the dashboard as an administrator. This link works once, within {LINK_LIFETIME_MIN} minutes:\n\n    {}",
        link.url
    )
}
