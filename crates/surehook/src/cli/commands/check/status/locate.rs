//! Finds the server, the repository and the token for `surehook status`.
//!
//! A credential goes only to the host that it belongs to. Git is asked for the credential of the server that is used, and
//! a token from the environment is never sent to a server that only a clone has named.

use std::path::Path;

use surehook_core::config::{NO_FILE, server_token};
use surehook_git::working_copy;
use url::Url;

use crate::cli::client::Remote;
use crate::cli::globals::Globals;
use crate::cli::output::CliError;

/// The deepest path prefix under which a reverse proxy is expected to serve surehook.
const PREFIX_SEGMENTS_MAX: usize = 3;

/// The repository of the clone's remote.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) name: String,
    /// False if the remote is not on the server, which may then know the repository by another name.
    pub(super) is_certain: bool,
}

/// Selects the remote's server unless an option selects an installation, and finds a token for the server.
pub(super) async fn apply(globals: &mut Globals) -> Result<Option<Origin>, CliError> {
    let remote = working_copy::push_url().await;
    let url = remote.as_deref().and_then(|text| Url::parse(text).ok());
    let http = url.as_ref().filter(|url| matches!(url.scheme(), "http" | "https"));
    let is_named = globals.server.is_some();
    if let Some(url) = http.filter(|_| !is_named && !selects_local(globals)) {
        globals.server = find_server(url).await?;
    }
    let server = globals.server.as_deref().and_then(|server| Url::parse(server).ok());
    let on_server = server.as_ref().zip(http).and_then(|(server, url)| {
        let path = url.path().strip_prefix(&format!("{}/", server.path().trim_end_matches('/')))?;
        (server.origin() == url.origin()).then_some((url, path))
    });
    let has_token = match &globals.server_token_file {
        Some(_) => is_named || !globals.configuration.is_from_environment("server_token_file"),
        None => is_named && server_token().is_some(),
    };
    if let Some(server) = server.as_ref().filter(|server| !has_token && server.scheme().starts_with("http")) {
        let token = working_copy::password(on_server.map_or(server, |(url, _)| url)).await;
        Remote::use_token(token.ok_or_else(|| no_token(server))?);
    }
    // An address such as git@host:team/app.git is no URL.
    let elsewhere = url.as_ref().map(Url::path).or(remote.as_deref().and_then(|text| text.rsplit(':').next()));
    Ok(on_server.map(|(_, path)| path).or(elsewhere).map(|path| {
        let path = path.trim_matches('/');
        Origin { name: path.strip_suffix(".git").unwrap_or(path).to_owned(), is_certain: on_server.is_some() }
    }))
}

fn selects_local(globals: &Globals) -> bool {
    let names_file = |path: &Path| path != Path::new(NO_FILE) && !path.as_os_str().is_empty();
    globals.data.is_some()
        || globals.database_url.is_some()
        || globals.schema.is_some()
        || globals.config.as_deref().is_some_and(names_file)
}

/// The base URL of the surehook server that hosts `remote`. Any leading part of its path can be a proxy's prefix.
async fn find_server(remote: &Url) -> Result<Option<String>, CliError> {
    let mut base = remote.origin().ascii_serialization();
    for segment in remote.path().trim_matches('/').split('/').take(PREFIX_SEGMENTS_MAX + 1) {
        if Remote::is_server(&base).await? {
            return Ok(Some(base));
        }
        base = format!("{base}/{segment}");
    }
    Ok(None)
}

fn no_token(server: &Url) -> CliError {
    let origin = server.origin().ascii_serialization();
    CliError::new(
        format!("Git has no credential for {origin}."),
        format!(
            "Store the token that you push with in a Git credential helper, or set SUREHOOK_TOKEN and pass --server \
             {origin}{}",
            server.path().trim_end_matches('/')
        ),
    )
}
