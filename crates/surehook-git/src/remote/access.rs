//! Gives a Git process the credentials and addresses of a remote.
//!
//! A token is passed in the environment and a key in an anonymous memory file, so neither reaches a command line or a
//! disk. Redirects are disabled, because they would carry the token to an address that was not checked.

use std::fs::{File, Permissions};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use command_fds::CommandFdExt as _;
use rustix::fs::{MemfdFlags, memfd_create};
use secrecy::{ExposeSecret as _, SecretString};
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::{PollError, RemoteSettings, Transport};
use surehook_core::model::message::Message;
use surehook_outbox::http::ConnectError;
use surehook_outbox::http::connect::resolve_public;
use tokio::process::Command;

use super::relay::Relay;
use crate::command::Git;

/// GitHub requires this name for app tokens. With personal tokens, forges accept any name.
const DEFAULT_USERNAME: &str = "x-access-token";
/// The speed limit ends a stalled download, also one that has outlived the server. Its time must exceed the minutes for
/// which a forge sends nothing while it prepares a large pack.
const CONFIG: [(&str, &str); 5] = [
    ("credential.helper", ""),
    ("http.followRedirects", "false"),
    ("http.lowSpeedLimit", "1"),
    ("http.lowSpeedTime", "900"),
    ("pack.threads", "1"),
];
/// Ignores the account's own configuration, keys and known hosts.
const SSH: &str = "exec ssh -F none -o BatchMode=yes -o IdentitiesOnly=yes -o PreferredAuthentications=publickey \
    -o StrictHostKeyChecking=yes -o GlobalKnownHostsFile=/dev/null -o UpdateHostKeys=no -o CheckHostIP=no \
    -o ConnectTimeout=20 -o ServerAliveInterval=20 -o LogLevel=ERROR";

pub(super) struct Access<'a> {
    settings: &'a RemoteSettings,
    credential: Option<&'a SecretString>,
    /// The checked addresses, IPv4 first. Empty if Git may resolve the host itself.
    pinned: Vec<IpAddr>,
    relay: Option<Relay>,
}

impl<'a> Access<'a> {
    pub(super) async fn resolve(
        settings: &'a RemoteSettings,
        credential: Option<&'a SecretString>,
    ) -> Result<Self, PollError> {
        let mut pinned = Vec::new();
        if let Some((host, port)) = settings.url.server().filter(|_| !settings.allow_private) {
            pinned.extend(resolve_public(host, port).await.map_err(poll_error)?.iter().map(SocketAddr::ip));
            pinned.sort_by_key(IpAddr::is_ipv6);
        }
        let relay = Relay::bind(settings).await.map_err(PollError::local)?;
        Ok(Self { settings, credential, pinned, relay })
    }

    /// Must run alongside every command. Returns at once if the remote needs no proxy.
    pub(super) async fn serve_relay(&self) -> Result<(), PollError> {
        let Some(relay) = &self.relay else { return Ok(()) };
        relay.serve().await.map_err(|error| PollError::unreachable(error.to_string()).because(Cause::of_error(&error)))
    }

    pub(super) fn url(&self) -> &str {
        self.settings.url.as_str()
    }

    /// A Git command without arguments that can use only this remote's protocol.
    pub(super) fn command(&self, git: &Git, mirror: Option<&Path>) -> io::Result<Command> {
        let mut files: Vec<OwnedFd> = Vec::new();
        let mut inherit = |content: &str| {
            // OpenSSH rejects a key without a final newline.
            let file = memory_file(format!("{content}\n").as_bytes())?;
            std::os::unix::fs::fchown(&file, git.run_as().map(|owner| owner.user), None)?;
            let number = file.as_raw_fd();
            files.push(file.into());
            io::Result::Ok(number)
        };
        let mut config = CONFIG.map(|(key, value)| (key, value.to_owned())).to_vec();
        let transport = self.settings.url.transport();
        if transport == Transport::Ssh {
            let key = inherit(self.credential.map_or("", |key| key.expose_secret()))?;
            let hosts = inherit(self.settings.known_hosts.as_deref().unwrap_or_default())?;
            // ssh closes inherited descriptors, so it reads those of its parent, which is Git.
            let files = format!("-o IdentityFile=/proc/$PPID/fd/{key} -o UserKnownHostsFile=/proc/$PPID/fd/{hosts}");
            let pin = self.ssh_pin().unwrap_or_default();
            config.extend([("core.sshCommand", format!("{SSH} {files} {pin}")), ("ssh.variant", "ssh".into())]);
        } else {
            config.extend(self.basic_auth().map(|value| ("http.extraHeader", format!("Authorization: Basic {value}"))));
            config.extend(self.http_pin().map(|pin| ("http.curloptResolve", pin)));
            config.extend(self.relay.as_ref().map(|relay| ("http.proxy", relay.url())));
            if let Some(certificates) = &self.settings.ca_certificates {
                config.push(("http.sslCAInfo", format!("/proc/self/fd/{}", inherit(certificates)?)));
            }
        }
        let mut command = git.command(mirror, &config);
        command.env("GIT_ALLOW_PROTOCOL", <&str>::from(transport));
        // A proxy from the system's Git configuration would resolve the host again, and could reach a private address.
        if self.relay.is_none() && !self.pinned.is_empty() {
            command.env("NO_PROXY", "*");
        }
        // Passing descriptors requires a full fork, which is slower.
        if !files.is_empty() {
            command.preserved_fds(files);
        }
        Ok(command)
    }

    /// Removes the credential from a message, because a server may echo it.
    pub(super) fn redact(&self, message: String) -> String {
        match self.credential.zip(self.basic_auth()) {
            Some((plain, encoded)) => message.replace(&encoded, "***").replace(plain.expose_secret(), "***"),
            None => message,
        }
    }

    fn basic_auth(&self) -> Option<String> {
        let username = self.settings.username.as_deref().unwrap_or(DEFAULT_USERNAME);
        Some(STANDARD.encode(format!("{username}:{}", self.credential?.expose_secret())))
    }

    fn http_pin(&self) -> Option<String> {
        let (host, port) = self.settings.url.server().filter(|(host, _)| host.parse::<IpAddr>().is_err())?;
        let bracketed = |address: &IpAddr| if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
        let addresses: Vec<String> = self.pinned.iter().map(bracketed).collect();
        (!addresses.is_empty()).then(|| format!("{host}:{port}:{}", addresses.join(",")))
    }

    fn ssh_pin(&self) -> Option<String> {
        Some(format!(
            "-o HostName={} -o 'HostKeyAlias={}'",
            self.pinned.first()?,
            self.settings.url.known_hosts_name()?
        ))
    }
}

/// A private file that exists only while it is open.
pub(super) fn memory_file(content: &[u8]) -> io::Result<File> {
    let file = File::from(memfd_create("surehook", MemfdFlags::CLOEXEC)?);
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.write_all_at(content, 0)?;
    Ok(file)
}

fn poll_error(error: ConnectError) -> PollError {
    let cause = Cause::of_error(&error);
    let error = match error {
        ConnectError::NotPublic { host, address } => {
            let problem = format!("{host} resolves to {address}, which is not a public address");
            PollError::rejected(Message::needs_allow_private(problem, "remote"))
        }
        ConnectError::Lookup { host, source } => PollError::unreachable(format!("cannot resolve {host}: {source}")),
        error => PollError::unreachable(error.to_string()),
    };
    error.because(cause)
}

#[cfg(test)]
mod tests {
    use surehook_core::model::forges::remote::{RemoteProblem, RemoteUrl};
    use tokio::net::TcpListener;

    use super::*;
    use crate::command::GitSettings;

    fn addresses(list: &str) -> Vec<IpAddr> {
        list.split_whitespace().map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn a_private_address_is_rejected_and_a_missing_one_is_unreachable() {
        let private = ConnectError::NotPublic { host: "example.com".into(), address: [10, 0, 0, 1].into() };
        assert_eq!(poll_error(private).problem, RemoteProblem::Rejected);
        assert_eq!(poll_error(ConnectError::NoAddress("example.com".into())).problem, RemoteProblem::Unreachable);
    }

    fn settings(url: &str) -> RemoteSettings {
        RemoteSettings {
            url: RemoteUrl::parse(url).unwrap(),
            username: None,
            known_hosts: None,
            ca_certificates: None,
            allow_private: false,
            interval_s: 60,
            paused: false,
        }
    }

    #[tokio::test]
    async fn a_system_proxy_is_used_only_if_the_address_is_not_checked() {
        for (pinned, expected) in [("127.0.0.1", "remote"), ("", "proxy")] {
            let remote = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let system = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&system, format!("[http]\nproxy = http://{}\n", proxy.local_addr().unwrap())).unwrap();
            let settings = settings(&format!("http://{}/app.git", remote.local_addr().unwrap()));
            let access = Access { settings: &settings, credential: None, pinned: addresses(pinned), relay: None };

            let mut command = access.command(&Git::new(GitSettings::default()), None).unwrap();
            command.env("GIT_CONFIG_SYSTEM", system.path()).args(["ls-remote", access.url()]).kill_on_drop(true);
            let reached = tokio::select! {
                _ = remote.accept() => "remote",
                _ = proxy.accept() => "proxy",
                output = command.output() => panic!("git has connected to neither: {output:?}"),
            };
            assert_eq!(reached, expected);
        }
    }

    #[test]
    fn connections_are_pinned_to_the_checked_addresses() {
        let settings = settings("https://example.com:8443/app");
        let access =
            Access { settings: &settings, credential: None, pinned: addresses("192.0.2.1 2001:db8::1"), relay: None };
        assert_eq!(access.http_pin().unwrap(), "example.com:8443:192.0.2.1,[2001:db8::1]");
        assert_eq!(access.ssh_pin().unwrap(), "-o HostName=192.0.2.1 -o 'HostKeyAlias=[example.com]:8443'");
    }
}
